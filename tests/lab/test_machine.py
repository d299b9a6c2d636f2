"""What the lab reads on a machine's console."""

from imagegen.lab.machine import VirtualMachine


def test_a_message_may_follow_the_login_prompt(tmp_path):
    (folder := tmp_path / "a").mkdir()
    (folder / "console.log").write_text(
        "imagegen: a: installing\r\na login: imagegen: a: healthy\r\n"
    )
    assert VirtualMachine(folder, None).get_state() == "healthy"
