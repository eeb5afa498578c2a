import pytest
from common import build_packages


@pytest.fixture(scope="session")
def packages(tmp_path_factory):
    """The tarball and the Debian package of the binary under test."""
    return build_packages(tmp_path_factory.mktemp("packages"))
