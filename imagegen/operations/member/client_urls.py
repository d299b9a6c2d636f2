"""Find out whether a change of the members changes the URLs that clients need."""

from imagegen.operations.member.planner import MembershipPlan, StepKind
from imagegen.specification.model import Spec
from imagegen.store.identity import create_unbuilt_cluster


def predict_client_urls(spec: Spec, plan: MembershipPlan) -> list[str]:
    """Return the members' client URLs after a plan; none if they stay the same."""
    specified = {m.peer_url: m.client_url for m in create_unbuilt_cluster(spec).members}
    removed_ids = {step.member_id for step in plan.steps if step.act is StepKind.REMOVE}
    before, after = set[str](), set[str]()
    for member in plan.state.members:
        # etcd lists a member's client URLs only once it has started.
        urls = member.client_urls or [
            specified[url] for url in member.peer_urls if url in specified
        ]
        before.update(urls)
        if member.member_id not in removed_ids:
            after.update(urls)
    if any(step.act is StepKind.ADD for step in plan.steps):
        after.add(specified[plan.subject.peer_url])
    return [] if after == before else sorted(after)
