"""Check the site's own cloud-config as cloud-init would."""

from collections.abc import Iterator
from dataclasses import replace

from imagegen.base.problems import Problem
from imagegen.documents.site_config import normalize_extra_user_data
from imagegen.inspection.seed.findings import Findings
from imagegen.inspection.seed.limited_yaml import YamlDocument
from imagegen.inspection.seed.user_data import UserDataReader
from imagegen.session.load import LoadedSpec
from imagegen.specification.cloud_config.parts import SETTING
from imagegen.specification.read import read_spec


def check_extra_user_data(loaded: LoadedSpec) -> Iterator[Problem]:
    """Yield the problems of `extra_user_data`, each with its file and line."""
    if not loaded.spec.extra_user_data:
        return
    source = str(loaded.path)
    spec, reader = read_spec(loaded.text, source=source)
    config = normalize_extra_user_data(spec, spec.members[0])
    if spec.install.apt:  # imagegen then adds this key, which disables the deprecated ones
        config = {"apt": {}, **config}
    document = YamlDocument(config, reader.partial_spec.places[SETTING,])
    findings = Findings(source, document=SETTING, distribution=spec.distribution).at(SETTING)
    UserDataReader(findings).read_config(findings, document, {})
    for problem in findings.problems:
        yield replace(problem, what=f"{SETTING}: {problem.what}")
