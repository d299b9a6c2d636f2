"""The shared options of a command that reaches its cluster. Offline commands do not import this."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import cached_property

from imagegen.cli.access import choose_caller, open_access, reach_cluster, reach_members
from imagegen.cli.invocation import Invocation
from imagegen.cli.rollout import open_rollout
from imagegen.client.client import CallerFactory
from imagegen.rollout.deployer import Deployer
from imagegen.rollout.runner import Rollout
from imagegen.session.load import LoadedSpec
from imagegen.session.options import Options
from imagegen.specification.model import Spec
from imagegen.ssh.member_access import MemberAccess


class ClusterInvocation(Invocation):
    """An invocation that opens connections as its options say."""

    @cached_property
    def _who(self) -> CallerFactory:
        return choose_caller(self.user, self.password_file)

    def reach_cluster(self, spec: Spec) -> AbstractContextManager[CallerFactory]:
        """Connect to etcd; with --ssh, through the members."""
        return reach_cluster(spec, self.pki, self._who, ssh=self.ssh or self.through_ssh)

    @contextmanager
    def reach_members(self, spec: Spec) -> Iterator[tuple[CallerFactory, MemberAccess]]:
        """Connect to etcd, and also to the machines if the spec has an SSH user."""
        with (
            open_access(spec, self.pki) as access,
            reach_members(spec, self.pki, self._who, access, ssh=self.through_ssh) as who,
        ):
            yield who, access

    def open_rollout(
        self, loaded: LoadedSpec, options: Options, *, asks: bool = True
    ) -> AbstractContextManager[Rollout]:
        """Connect to the members, to change them over SSH."""
        yes = self.yes or not asks
        return open_rollout(loaded, options, self._who, yes=yes, as_json=self.as_json)

    @contextmanager
    def open_deployer(self, loaded: LoadedSpec, options: Options) -> Iterator[Deployer]:
        """Yield what brings a change to the members: SSH, or scripts for the operator."""
        if self.ssh:
            with self.open_rollout(loaded, options) as rollout:
                yield rollout
        else:
            with self.reach_cluster(loaded.spec) as who:
                yield Deployer(loaded, options, who)
