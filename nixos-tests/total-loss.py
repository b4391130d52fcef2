SERVER = "192.168.1.2"
# An image of one file, in the format of `docker save`.
IMAGE = r"""cd "$(mktemp --directory)" && echo hello >file && tar -cf layer.tar file &&
printf '{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' "$(sha256sum <layer.tar | cut -d' ' -f1)" >config.json &&
echo '[{"Config":"config.json","Layers":["layer.tar"]}]' >manifest.json && tar -cf /root/image.tar manifest.json config.json layer.tar"""


def steps_of_the_page():
    """The commands in the section "Recover"."""
    section = admin.succeed("cat /etc/disaster-recovery.md").split("\n## Recover\n")[1].split("\n#")[0]
    return [line.strip() for line in section.splitlines() if line.startswith(" " * 7)]


def follow(step, status=0):
    """Runs one of them on the operator's machine, and returns all its output."""
    command = step.replace("SERVER", SERVER).replace("cluster apply", "cluster apply -yes -min-healthy-time 2s")
    code, output = admin.execute(f"env PATH=/root/bin:$PATH {command} </dev/null 2>&1", timeout=900)
    admin.log(output)
    t.assertEqual(code, status, output)
    return output


def sql(statement):
    return one.wait_until_succeeds(f"floe alloc exec -job db psql -h 127.0.0.1 -Atc '{statement}' </dev/null", timeout=300).strip()


def snapshots():
    (status,) = ask(one, "/v1/operator/snapshot/status")
    return status["Retained"]


def blobs():
    return one.succeed("cd /var/lib/floe/uploads && sha256sum *")


def lose(host):
    """Leaves a machine as it was before the first apply."""
    base = admin.succeed(f"cat /root/systems/{host.name}").strip()
    host.succeed(f"nix-env -p {PROFILE} --set {base} && {base}/bin/switch-to-configuration boot >&2 && sync")
    host.crash()
    host.start()
    host.wait_for_open_port(22)
    host.fail("systemctl is-active floe")
    host.succeed("rm -rf /var/lib/floe /var/lib/floe-apply /etc/floe /srv/db/*")


set_up()
admin.wait_for_open_port(22)
admin.succeed(f"ln -s {FLAKE} /root/cluster")
for host in HOSTS:
    write(host, "/var/lib/known-hosts", "* " + admin.succeed("cat /etc/ssh/ssh_host_ed25519_key.pub"), "0644")

with subtest("one setting gives a sandboxed server and a client the repository"):
    declare("first")
    t.assertIn("backup-ssh-key.pub", admin.succeed(f"floe cluster secrets {FLAKE} 2>&1"))
    admin.succeed("cp /root/.floe-secrets/test/backup-ssh-key.pub /root/.ssh/authorized_keys")
    apply()
    t.assertEqual(one.succeed("stat --format '%U %a' /run/floe-backup/password_file").strip(), "floe 400")
    wait_for("the cluster has saved itself", lambda: snapshots() == 1)
    sql("create table notes as select generate_series(1, 1000) as n")
    one.succeed(IMAGE, "floe image push /root/image.tar hello:v1 >&2", "floe var put app/key value=kept >&2")
    pushed = blobs()
    one.succeed("floe volume backup db >&2", timeout=600)
    wait_for("a snapshot follows the volume's first backup", lambda: snapshots() == 2)

with subtest("every machine is lost"):
    for host in HOSTS:
        lose(host)
    saved = admin.succeed("ls /srv/repository/snapshots")

install, plan, recover, submit = steps_of_the_page()

with subtest("the new cluster starts no job, and leaves the repository alone"):
    t.assertIn("the backup repository belongs to another cluster", follow(install, status=1))
    t.assertEqual((ready(one), ask(one, "/v1/jobs"), two.succeed("ls /srv/db")), (["two"], [], ""))
    t.assertIn("Nothing was changed", follow(plan))
    t.assertEqual(admin.succeed("ls /srv/repository/snapshots"), saved)

with subtest("the page brings back the cluster and the rows"):
    t.assertIn('Restored host volume "db" on node two', follow(recover))
    t.assertIn("nothing to do", follow(submit))
    t.assertEqual(sql("select count(*), sum(n) from notes"), "1000|500500")
    t.assertEqual((ask(one, "/v1/var/app/key")["Items"], blobs()), ({"value": "kept"}, pushed))
    one.succeed("floe volume backup db >&2", timeout=600)
    wait_for("the new cluster saves itself", lambda: snapshots() > 0)
