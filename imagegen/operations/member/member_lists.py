"""After a change of the members, update the lists that the timers of the others have."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from imagegen.base.callbacks import do_nothing
from imagegen.base.problems import ImagegenError, Problem, create_warning
from imagegen.cluster.cluster import Member
from imagegen.documents import guest
from imagegen.documents.backup_files import find_first_member
from imagegen.documents.contents import MachineSources
from imagegen.documents.launcher import compose_change_config, render_launcher
from imagegen.documents.member_files import render_member_files
from imagegen.documents.output_names import SCRIPT
from imagegen.documents.templates import Templates
from imagegen.on_member.common.contract import MemberListConfig
from imagegen.rollout.hosts import SshHosts
from imagegen.rollout.journal import confirm
from imagegen.rollout.plan import ScriptFolder
from imagegen.rollout.script_result import read_confirmed, run_for_result
from imagegen.session.load import LoadedSpec
from imagegen.session.options import Options
from imagegen.session.session import Session, open_session
from imagegen.session.wanted_state import add_stamps
from imagegen.store.received import Item, compute_digest

_LISTS = (guest.RENEWAL_CONFIG, guest.BACKUP_CONFIG)


def create_session_without(name: str, loaded: LoadedSpec, options: Options) -> Session:
    """Return a session whose spec lacks a removed member, which its file may still have."""
    members = tuple(member for member in loaded.spec.members if member.name != name)
    return Session(replace(loaded, spec=replace(loaded.spec, members=members)), options)


def list_members_with_old_list(session: Session) -> list[Member]:
    """Return the members whose timers are not known to have the present members."""
    return [member for member in session.cluster.members if _has_old_list(session, member)]


def _has_old_list(session: Session, member: Member) -> bool:
    received = session.get_received(member)
    sources = session.get_sources(member, session.stored.pki)
    return any(
        received.files.get(item.path, Item()).value != compute_digest(item.data)
        for item in render_member_files(sources, lambda file: file.path in _LISTS)
    )


def update_member_lists(
    session: Session, members: Sequence[Member], hosts: SshHosts
) -> Iterator[Problem]:
    """Give these members the present list, without a restart. Yield a warning for each failure."""
    with hosts.hurry([member.name for member in members]) as slow:
        for member in members:
            if member.name in slow:
                yield warn_of_old_list(member.name, "it does not answer")
                continue
            try:
                _update_member(session, member, hosts)
            except ImagegenError as error:
                yield warn_of_old_list(member.name, error.problems[0].what)


def _update_member(session: Session, member: Member, hosts: SshHosts) -> None:
    hosts[member.name].connect()
    result = run_for_result(hosts[member.name], _render_script(session, member), do_nothing)
    # The member has its list, even if another command keeps the store from recording that.
    with suppress(ImagegenError), open_session(session.loaded, session.options) as locked:
        locked.commit(received=confirm(locked, member, read_confirmed(result)))


def warn_of_old_list(names: str, reason: str) -> Problem:
    """Return the warning for members that did not get the list."""
    message = f"the timers still have the old list of members: {reason}"
    hint = "Update them: imagegen apply SPEC --ssh"
    return create_warning(names, message, hint, kind="old-member-list")


def _render_script(session: Session, member: Member) -> ScriptFolder:
    cluster = add_stamps(session.cluster, session.known_stamps)
    config: MemberListConfig = {
        **compose_change_config(cluster, member, "member"),
        "renewal": guest.RENEWAL_CONFIG,
        "backup": guest.BACKUP_CONFIG,
        "others": [
            {"http_url": cluster.http_url(other) or other.client_url, "peer_url": other.peer_url}
            for other in cluster.members
            if other.name != member.name
        ],
        "is_first": member.name == find_first_member(cluster),
    }
    sources = MachineSources(cluster=cluster, member=member, templates=Templates())
    script = render_launcher(sources, "member_list", config, purpose="List of members")
    return ScriptFolder(path=Path(member.name), contents={SCRIPT: script.encode()})
