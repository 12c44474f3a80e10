"""Every service is the node that REDIS_URL names, which runs already."""

import os
from urllib.parse import urlparse


class DockerCompose:
    def __init__(self, **_: object) -> None:
        self.url = urlparse(os.environ["REDIS_URL"])

    def start(self) -> None:
        pass

    def stop(self) -> None:
        pass

    def get_service_host_and_port(self, *_: object) -> tuple[str | None, int | None]:
        return self.url.hostname, self.url.port
