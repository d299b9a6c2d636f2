"""Ask a member over SSH to make a backup now."""

from imagegen.base.problems import ImagegenError, Problem, ProblemsError
from imagegen.documents import guest
from imagegen.documents.backup_files import find_creator
from imagegen.documents.shell_scripts import compose_shell_program
from imagegen.rollout.events import CONNECTING, Progress
from imagegen.rollout.runner import Rollout
from imagegen.ssh.ssh_errors import SshError

#: How the result of a member begins if the repository is missing, and it has never seen one.
#: Released programs report it only in these words, so they must stay.
_NEVER_SEEN = "repository: it does not exist yet"
#: How that result ends if it advises the command that has just failed.
_THIS_COMMAND = "run: imagegen backup now SPEC --ssh"
#: How etcd refuses a user that is unknown, or lacks the role root.
_DENIED = "etcdserver: permission denied"
_GRANT_ROLE = (
    "etcd's authentication is enabled, so the user of `backup.client` needs the role root. To"
    " create that user, run `imagegen auth apply SPEC --ssh`. See `imagegen docs backup-storage"
    " with-authentication`"
)


def request_backup(rollout: Rollout, *, start_over: bool = False) -> None:
    """Ask one member after another until one has made a backup.

    The member that may create the repository comes first. Among the others, the leader comes last.
    With ``start_over`` all members are asked, because each of them remembers the lost backups.
    If no member has ever seen the repository, one of them creates it.
    """
    cluster = rollout.expected.cluster
    if not cluster.spec.backup:
        raise ImagegenError("the spec has no `backup` section", where=cluster.name)
    if not cluster.members:
        message = "has only old (adopted) members, which do not run imagegen's backups"
        hint = "Save a snapshot instead: imagegen snapshot save SPEC FILE"
        raise ImagegenError(message, where=cluster.name, hint=hint)
    problems = []
    creator = find_creator(cluster, cluster.spec.backup)
    names = rollout.probe().put_leader_last(member.name for member in cluster.members)
    for name in sorted(names, key=lambda name: name != creator):
        if problem := _ask_member(rollout, name, "start-over" if start_over else "now"):
            problems.append(problem)
        elif not start_over:
            return
    if not start_over and all(problem.what.startswith(_NEVER_SEEN) for problem in problems):
        problem = _ask_member(rollout, problems[0].where, "start-over")
        problems = [problem] if problem else []
    if any(problem.what.startswith("gone: ") for problem in problems):
        problems = [problem for problem in problems if not problem.what.startswith(_NEVER_SEEN)]
    if problems:
        causes = [problem for problem in problems if not problem.what.endswith(_THIS_COMMAND)]
        raise ProblemsError(causes or problems)


def _ask_member(rollout: Rollout, name: str, request: str) -> Problem | None:
    """Run the backup program on a member, and return its failure."""
    lines = ["the SSH connection was lost"]

    def say(line: str) -> None:
        if line:
            lines.append(line)
            # The rest of this result names the command that is running.
            rollout.report(name, _NEVER_SEEN if line.startswith(_NEVER_SEEN) else line)

    rollout.report(name, CONNECTING)
    try:
        rollout.hosts[name].connect(say)
        command = compose_shell_program("request-backup", guest.BACKUP_PROGRAM, request)
        status = rollout.hosts[name].run(command, say=say)
    except SshError as error:
        return error.problems[0]
    if status:
        hint = _GRANT_ROLE if _DENIED in lines[-1] else "Run `journalctl -u imagegen-backup` there"
        return Problem(where=name, what=lines[-1], hint=hint)
    rollout.report(name, "done", Progress.DONE)
    return None
