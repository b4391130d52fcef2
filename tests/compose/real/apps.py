"""Real applications go from source to HTTPS, through an update and a rollback, with one command each."""

import shlex

from machine import HERE, expect
from real.project import Floe, contains

DJANGO = HERE.parents[1] / "examples/django"
MIGRATION = """
from django.db import migrations

class Migration(migrations.Migration):
    dependencies = [("shop", "0001_initial")]
    operations = [migrations.RunSQL("INSERT INTO product VALUES ('tea')")]
"""
# 130 MB of fresh rows, and 40 clients that each hold a sort of 4 MB. That exceeds the default memory limit.
LOAD = """
export PGUSER=postgres
psql -qc "CREATE UNLOGGED TABLE wide AS SELECT id, repeat('x', 1000) body FROM generate_series(1, 120000) id"
for client in $(seq 40); do
  psql -v ON_ERROR_STOP=1 -qc BEGIN -c "DECLARE c CURSOR FOR SELECT body FROM (SELECT * FROM wide LIMIT 3500) page ORDER BY id DESC" \\
    -c "MOVE 1 IN c" -c "SELECT pg_sleep(20)" >/dev/null && echo finished &
done
wait
"""


def django() -> None:
    project = Floe("shop", DJANGO)
    project.up()
    expect(project.curl(), "Products: 0", "the first release")

    (project.path / "shop/migrations/0002_tea.py").write_text(MIGRATION)
    project.edit("shop/urls.py", "Products", "In stock")
    project.up()
    expect(project.curl(), "In stock: 1", "the update")

    project.sh("floe rollback -yes")
    expect(project.curl(), "Products: 1", "the old code on the new data")
    expect(project.sh(f"floe exec -job db sh -c {shlex.quote(LOAD)}").split(), ["finished"] * 40, "the database's clients")


def wordpress() -> None:
    project = Floe("wordpress")
    (project.path / ".env").write_text("DB_PASSWORD=db-password\n")
    project.up()
    form = "weblog_title=Driftwood&user_name=ops&admin_password=sesame&admin_password2=sesame&admin_email=ops@example.com"
    contains(project.curl("/wp-admin/install.php?step=2", f"--data '{form}'"), "Success!")
    contains(project.curl(), "Driftwood", "footer-1", "https://wordpress.example.com/")
    first = project.instances()

    project.edit("footer.php", "footer-1", "footer-2")
    project.up()
    contains(project.curl(), "Driftwood", "footer-2")

    project.sh("floe rollback -yes")
    contains(project.curl(), "Driftwood", "footer-1")
    expect([service for service, _ in first & project.instances()], ["db"], "the services that were never replaced")
