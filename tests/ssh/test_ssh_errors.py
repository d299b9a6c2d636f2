"""The hints for the messages of ssh."""

from unittest.mock import Mock

from imagegen.ssh.ssh_errors import may_be_booting, suggest_remedy


def test_a_user_name_that_new_versions_of_ssh_take_only_from_their_configuration():
    output = "remote username contains invalid characters\n"
    login = Mock(settings={"user": r"CORP\alice"}, known_host="a", command="ssh a")
    assert "set `User`" in suggest_remedy(output, login)
    assert not may_be_booting(output)
