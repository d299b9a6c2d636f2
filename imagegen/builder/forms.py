"""Choose where a member's programs travel, so that its user-data fits a platform's limit.

All forms give a member the same settings, commands and safeguards.
"""

from collections.abc import Callable
from dataclasses import field, replace

from imagegen.base.values import frozen
from imagegen.documents.contents import Sources
from imagegen.documents.node_documents import NodeDocuments
from imagegen.documents.render import render_documents
from imagegen.targets.limits import fits, has_room
from imagegen.targets.target import Payload, PayloadOptions, Target


@frozen
class TargetPackage:
    """A member's payload for one target, the documents in it, and the inputs for their form."""

    target: Target
    form: Sources = field(repr=False)
    documents: NodeDocuments = field(repr=False)
    payload: Payload = field(repr=False)


def choose_form(
    sources: Sources,
    target: Target,
    options: PayloadOptions,
    *,
    needs_one_document: bool,
    render: Callable[[Sources], NodeDocuments] = render_documents,
) -> TargetPackage:
    """Return the first form that fits. If none does, return the last one that is allowed.

    1. User-data has the programs, with all comments.
    2. The programs travel with the keys, if those are not in user-data anyway.
    3. User-data has the keys, and the programs without their comments.
    4. User-data has the keys, and the programs follow, unless the operator needs one document.
    """

    def pack(form: Sources) -> TargetPackage:
        documents = render(form)
        payload = target.package(documents, options)
        return TargetPackage(target=target, form=form, documents=documents, payload=payload)

    readable = pack(sources)
    if sources.cluster.spec.is_plain:  # such a seed does not have programs
        return readable
    separate = replace(sources, separates_programs=True)
    if not sources.embeds_keys:
        may_be_tight = readable.payload.may_be_for_ec2 or not has_room(target, readable.payload)
        return pack(separate) if may_be_tight else readable
    if has_room(target, readable.payload):
        return readable
    shortened = pack(replace(sources, shortens_programs=True))
    if needs_one_document or fits(target, shortened.payload):
        return shortened
    return pack(separate)
