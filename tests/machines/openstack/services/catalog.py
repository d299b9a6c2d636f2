"""The cloud's addresses and users. The suite's own Python imports this module too."""

PORTS = {
    "identity": 5000,
    "placement": 8778,
    "image": 9292,
    "network": 9696,
    "volume": 8776,
    "compute": 8774,
}
#: The project and the roles of each user. A user's name is also the token.
USERS = {
    "user": ("team", ("member", "reader")),
    "admin": ("cloud", ("admin", "manager", "member", "reader", "service")),
}


def get_url(service: str) -> str:
    return f"http://127.0.0.1:{PORTS[service]}"


def describe_login(user: str) -> dict[str, str]:
    """Return the options of keystoneauth for a user."""
    return {
        "auth_type": "password",
        "auth_url": f"{get_url('identity')}/v3",
        "username": user,
        "password": "unchecked",
        "project_name": USERS[user][0],
        "user_domain_name": "Default",
        "project_domain_name": "Default",
    }
