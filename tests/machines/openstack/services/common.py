"""Configure a service, give it a database, and serve its API."""

import configparser
import sqlite3
import sys
import threading
from contextlib import closing, contextmanager, nullcontext
from pathlib import Path
from socketserver import ThreadingMixIn
from wsgiref.simple_server import WSGIServer, make_server

from .catalog import PORTS, describe_login

FOLDER = Path(sys.argv.pop(1))
SERVICE_LOGIN = describe_login("admin")


def create_database(name):
    """Return the URL of a new SQLite file."""
    path = FOLDER / f"{name}.sqlite"
    with closing(sqlite3.connect(path)) as connection:
        connection.execute("PRAGMA journal_mode=WAL")
    return f"sqlite:///{path}?timeout=60"


def find_paste_file(project, name="api-paste.ini"):
    return f"{sys.prefix}/etc/{project}/{name}"


def write_configuration(name, **sections):
    """Write a service's file, with the settings that all services share, and return its path."""
    parser = configparser.ConfigParser(interpolation=None)
    parser.read_dict(
        {
            "DEFAULT": {"transport_url": "fake:/", "state_path": FOLDER, "use_stderr": True},
            "database": {"connection": create_database(name), "sqlite_synchronous": False},
            "keystone_authtoken": SERVICE_LOGIN,
            "oslo_concurrency": {"lock_path": FOLDER},
        }
    )
    parser.read_dict(sections)
    path = FOLDER / f"{name}.conf"
    with path.open("w") as file:
        parser.write(file)
    return str(path)


def serialize_writes():
    """Run one writing transaction at a time. SQLite would fail the others instead of waiting."""
    from oslo_db.sqlalchemy import enginefacade

    manager, lock = enginefacade._TransactionContextManager, threading.RLock()
    open_transaction = manager._transaction_scope

    @contextmanager
    def wait_for_turn(self, context):
        turn = lock if self._mode is enginefacade._WRITER else nullcontext()
        with turn, open_transaction(self, context) as transaction:
            yield transaction

    manager._transaction_scope = wait_for_turn


class _Server(ThreadingMixIn, WSGIServer):
    daemon_threads = True


def serve(service, application):
    make_server("127.0.0.1", PORTS[service], application, _Server).serve_forever()
