//! Image pulls and artifact downloads through real proxies. The registry has a self-signed certificate.

use super::programs::{isolated, serve, shell};
use crate::{
    images::{driver_failure, image, job},
    stub_server::StubServer,
    world::HOST,
};
use serde_json::json;

const REGISTRY: &str = "version: 0.1
storage: { filesystem: { rootdirectory: registry } }
http: { addr: ':5000', tls: { certificate: cert.pem, key: key.pem } }
";

#[test]
fn images_and_artifacts_use_the_proxy_except_on_loopback() {
    isolated(|world| {
        world.file("registry.yml", REGISTRY);
        world.file("tinyproxy.conf", "Port 3128\nBasicAuth floe hunter2\nLogLevel Connect\n");
        world.file("remote", "remote ");
        let registry = serve(world, 5000, "docker-registry serve registry.yml");
        let _files = serve(world, 8080, "busybox httpd -f -p 8080");
        let http = serve(world, 3128, "tinyproxy -d -c tinyproxy.conf");
        let socks = serve(world, 1080, "microsocks -u floe -P hunter2");
        let local = StubServer::start(|_, _| (200, "local".to_owned()));
        image(world, "web").write_layout(&world.dir().join("layout"), "v1");
        shell(world, &format!("skopeo --insecure-policy copy --dest-tls-verify=false oci:layout:v1 docker://{HOST}:5000/web"));
        // Remove skopeo's cache from the test's private /var/lib.
        std::fs::remove_dir_all(world.dir().join("lib/containers")).unwrap();
        let start = |name: &str, proxy: &str| {
            let trust = json!({ "registry": { format!("{HOST}:5000"): { "ca_cert": world.dir().join("cert.pem") } } });
            let env = [("HTTP_PROXY", proxy.to_owned()), ("HTTPS_PROXY", proxy.to_owned()), ("NO_PROXY", "other.test".to_owned())];
            world.agent(name).set(|c| c["client"]["images"] = trust).env(&env).start()
        };
        let web = |id: &str| job(id, &format!("{HOST}:5000/web")).network("host");
        for (name, proxy) in [("a", "http://floe:hunter2@127.0.0.1:3128"), ("b", "socks5://floe:hunter2@127.0.0.1")] {
            let api = start(name, proxy).api();
            let alloc = api.run_one(&web("first").task(|t| {
                t["Config"]["args"] = json!(["cat /local/remote /local/local; exec sleep 10000"]);
                t["Artifacts"] =
                    json!([{ "GetterSource": format!("http://{HOST}:8080/remote") }, { "GetterSource": format!("{}/local", local.url()) }]);
            }));
            api.wait_output(&alloc, "t", "remote local");
            api.run_one(&web("second"));
        }
        http.wait_for(&format!("CONNECT {HOST}:5000"));
        assert!(!http.wait_for(&format!("GET http://{HOST}:8080/remote")).contains("/local"));
        socks.wait_for(&format!("{HOST}:5000"));
        socks.wait_for(&format!("{HOST}:8080"));
        let requests = registry.wait_for("HEAD /v2/web/manifests/latest");
        assert_eq!(requests.matches("GET /v2/web/manifests/").count(), 2, "each node downloads the manifest once:\n{requests}");
        let message = driver_failure(&start("c", "http://floe:hunter3@127.0.0.1:3128"), &web("denied").restarts(0, 0));
        assert!(message.contains("proxy http://127.0.0.1:3128") && !message.contains("hunter"), "{message}");
    });
}
