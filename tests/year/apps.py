"""What a developer does with an app or one of its stages."""

import shutil
import time
from dataclasses import dataclass
from pathlib import Path

import image
import node
from machine import eventually, expect, sh


@dataclass
class App:
    name: str
    stage: str = ""

    @property
    def host(self) -> str:
        return f"{self.stage}.{self.name}.example.com".lstrip(".")

    @property
    def directory(self) -> Path:
        return Path("apps", self.host)

    @property
    def namespace(self) -> str:
        return f"{self.name}--{self.stage}" if self.stage else self.name

    def floe(self, line: str, status: int = 0) -> str:
        return sh(f"floe {line}", self.directory, status)

    def releases(self) -> list[str]:
        return (self.directory / "releases").read_text().split()

    def create(self) -> None:
        self.directory.mkdir()
        text = Path(__file__).with_name("app.nix").read_text()
        (self.directory / "jobs.nix").write_text(text.replace('"APP"', f'"{self.name}"'))
        self.floe(f"stage create {self.stage}" if self.stage else f"namespace apply {self.name}")
        self.floe(f"var set -namespace {self.namespace} nomad/apps/{self.name} SECRET=secret-{self.namespace}")
        self.push("db")

    def push(self, release: str) -> None:
        image.write(self.directory / "image.tar", release)
        self.floe(f"image push -namespace {self.namespace} ./image.tar")

    def deploy(self, release: str, suffix: str = "", fails: bool = False) -> float:
        """Returns the seconds that `floe deploy` took. A new suffix renames the jobs."""
        if not self.directory.exists():
            self.create()
        self.push(release)
        flags = f"-var release={release} -var suffix={suffix} -var migration={'false' if fails else 'migrate'}"
        start = time.monotonic()
        output = self.floe(f"deploy -prune {flags} {self.stage and '-stage'} {self.stage} jobs.nix", status=2 if fails else 0)
        seconds = time.monotonic() - start
        (self.directory / "deploy.log").write_text(output)
        if not fails:
            with (self.directory / "releases").open("a") as file:
                print(release, file=file)
        return seconds

    def check(self) -> None:
        """The site has its secret, the newest release, and one row from each migration."""
        wanted = [f"secret-{self.namespace}", self.releases()[-1], *self.releases()]
        eventually(lambda: expect(node.visit(self.host).split(), wanted, self.host), 120)

    def remove(self, by_purge: bool = False) -> None:
        self.check()
        if self.stage:
            self.floe(f"stage remove -yes {self.stage}")
        elif by_purge:
            for job in ["web", "migrate", "db"]:
                self.floe(f"job stop -purge -yes -detach {job}")
        else:
            self.floe(f"app remove -yes -delete-data {self.name}")
        shutil.rmtree(self.directory)
