"""End a change of the members: update the others, and say what is left."""

from imagegen.base.problems import ImagegenError, soften_errors
from imagegen.cli.display.output import print_message, print_problems
from imagegen.cli.remaining import print_differences
from imagegen.cli.rollout import create_hosts
from imagegen.client.client import CallerFactory
from imagegen.operations.member.former_access import revoke_removed_member
from imagegen.operations.member.member_lists import (
    list_members_with_old_list,
    update_member_lists,
    warn_of_old_list,
)
from imagegen.session.session import Session
from imagegen.ssh.member_access import MemberAccess


def update_other_members(
    session: Session,
    name: str,
    who: CallerFactory,
    access: MemberAccess,
    *,
    ssh: bool,
    revokes: bool = False,
) -> None:
    """Tell the members that ``name`` has joined or left. A failure is only a warning.

    With ``revokes``, also end that member's access.
    """
    try:
        outdated = [m for m in list_members_with_old_list(session) if m.name != name]
    except ImagegenError as error:
        print_problems(soften_errors(error.problems))
        return
    if not (ssh or session.spec.ssh.user or session.spec.ssh.jump_host):
        if names := ", ".join(member.name for member in outdated):
            print_problems([warn_of_old_list(names, "this command has not used SSH")])
        return
    access.stop_asking()
    with create_hosts(session.cluster, session.options, access) as hosts:
        print_problems(update_member_lists(session, outdated, hosts))
        if revokes:
            print_problems(revoke_removed_member(session, hosts, who, name, print_message))
        print_differences(session, hosts, who, booting=[name])
