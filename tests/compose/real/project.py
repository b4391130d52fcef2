"""A copy of a project's directory, run by floe or by Docker Compose."""

import shutil
from pathlib import Path

from machine import ADDRESS, HERE, Failure, add_certificate, api, sh


def contains(text: str, *parts: str) -> None:
    if missing := [part for part in parts if part not in text]:
        raise Failure(f"{missing} missing from:\n{text}")


class Project:
    engine = ""

    def __init__(self, name: str, source: Path | str = "") -> None:
        self.name, self.path = name, Path(f"under-{self.engine}", name)
        shutil.copytree(HERE / "real/projects" / (source or name), self.path)

    def sh(self, line: str, status: int = 0) -> str:
        output = sh(line, self.path, status)
        with open(f"{self.name}.log", "a") as log:
            log.write(f"$ {line}\n{output}\n")
        return output

    def edit(self, name: str, old: str, new: str) -> None:
        text = (self.path / name).read_text()
        contains(text, old)
        (self.path / name).write_text(text.replace(old, new))


class Floe(Project):
    engine = "floe"

    def __init__(self, name: str, source: Path | str = "") -> None:
        super().__init__(name, source)
        add_certificate(f"{name}.example.com")

    def up(self, variables: str = "", status: int = 0) -> str:
        files = " ".join(file.name for file in self.path.glob("*.hcl"))
        return self.sh(f"{variables} floe deploy {files}", status)

    def instances(self) -> set[tuple[str, str]]:
        """The service and a unique name of each running container."""
        return {
            (service, f"{alloc['ID']} {state['StartedAt']}")
            for alloc in api("allocations")
            for service, state in (alloc["TaskStates"] or {}).items()
            if alloc["JobID"].startswith(f"{self.name}-") and state["State"] == "running"
        }

    def exec(self, service: str, command: str) -> str:
        return self.sh(f"floe exec -job {self.name}-{service} {command}").strip()

    def curl(self, path: str = "/", options: str = "") -> str:
        """Requests NAME.example.com, and verifies its certificate."""
        host = f"{self.name}.example.com"
        return sh(f"curl -sS --fail-with-body --max-time 120 --cacert {host}.pem --connect-to ::{ADDRESS}: {options} 'https://{host}{path}'").strip()


class Docker(Project):
    engine = "docker"

    def up(self) -> str:
        # An attestation gives each build a new image ID, for which Compose replaces the container.
        return self.sh("BUILDX_NO_DEFAULT_ATTESTATIONS=1 docker compose up --detach --build --remove-orphans")

    def instances(self) -> set[tuple[str, str]]:
        words = self.sh("docker compose ps --format '{{.Service}} {{.ID}}'").split()
        return set(zip(words[::2], words[1::2]))

    def exec(self, service: str, command: str) -> str:
        return self.sh(f"docker compose exec -T {service} {command}").strip()
