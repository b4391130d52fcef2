//! A fake CSI plugin that enforces the specification's call order. The plugin task runs this test binary.
//!
//! All instances share one directory, which simulates the storage provider:
//!
//! | file | meaning |
//! |---|---|
//! | `VOLUME/data` | the volume's content |
//! | `VOLUME/attached` | the node that the volume is attached to |
//! | `VOLUME/staged.NODE`, `VOLUME/published.NODE.*` | markers for the volume's mounts |
//! | `fault.METHOD` | makes the method `fail`, `refuse`, `hang`, or `die` after its work; a text that starts with `failed to` is returned as `Internal` |
//! | `unsupported` | makes `ValidateVolumeCapabilities` confirm no capability |
//! | `calls`, `violations` | logs of the calls received and of call order violations |

#[allow(dead_code, reason = "the plugin needs only some messages")]
#[path = "../../../../storage/src/csi/proto.rs"]
mod proto;

use crate::world::unmount;
use bytes::Bytes;
use http_body_util::{BodyExt, StreamBody};
use hyper::{HeaderMap, Request, Response, body::Frame, body::Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use nix::mount::{MsFlags, mount};
use prost::Message;
use std::{convert::Infallible, env, fs, io::Write, path::PathBuf};

const FAILED_PRECONDITION: u8 = 9;
type Reply = Result<Vec<u8>, (u8, String)>;

#[derive(Clone, PartialEq, Message)]
struct FirstField {
    #[prost(string, tag = "1")]
    id: String,
}

#[derive(Clone)]
struct Plugin {
    storage: PathBuf,
    node: String,
}

fn decode<M: Message + Default>(body: &[u8]) -> M {
    M::decode(body).unwrap()
}

fn capabilities(numbers: &[i32]) -> Vec<u8> {
    let capabilities = numbers.iter().map(|&value| proto::Capability { rpc: Some(proto::EnumValue { value }) }).collect();
    proto::Capabilities { capabilities }.encode_to_vec()
}

impl Plugin {
    fn log(&self, file: &str, line: &str) {
        let mut file = fs::File::options().create(true).append(true).open(self.storage.join(file)).unwrap();
        file.write_all(format!("{line}\n").as_bytes()).unwrap();
    }

    fn require(&self, condition: bool, rule: &str) -> Result<(), (u8, String)> {
        if !condition {
            self.log("violations", rule);
        }
        condition.then_some(()).ok_or((FAILED_PRECONDITION, rule.to_owned()))
    }

    fn has_marker(&self, volume: &str, prefix: &str) -> bool {
        fs::read_dir(self.storage.join(volume))
            .into_iter()
            .flatten()
            .flatten()
            .any(|file| file.file_name().to_string_lossy().starts_with(prefix))
    }

    fn controller(&self, method: &str, body: &[u8]) -> Reply {
        // Most requests begin with the volume's ID or name.
        let volume = decode::<FirstField>(body).id;
        let (dir, attached) = (self.storage.join(&volume), self.storage.join(&volume).join("attached"));
        let attached_node = fs::read_to_string(&attached).ok();
        match method {
            "CreateVolume" => {
                let request: proto::CreateVolume = decode(body);
                self.log("calls", &format!("secrets {:?}", request.secrets));
                fs::create_dir_all(dir.join("data")).unwrap();
                let capacity_bytes = request.capacity.unwrap_or_default().required_bytes;
                let volume = Some(proto::Volume { capacity_bytes, volume_id: volume, ..Default::default() });
                return Ok(proto::CreateVolumeResponse { volume }.encode_to_vec());
            }
            "ValidateVolumeCapabilities" if !dir.exists() => return Err((5, "no such volume".to_owned())),
            // Like Hetzner's driver, respond without a confirmation or a reason.
            "ValidateVolumeCapabilities" if self.storage.join("unsupported").exists() => {}
            "ValidateVolumeCapabilities" => {
                return Ok(proto::ValidateResponse { confirmed: Some(proto::Empty {}), message: String::new() }.encode_to_vec());
            }
            "DeleteVolume" => {
                self.require(attached_node.is_none(), "deleted while attached")?;
                drop(fs::remove_dir_all(dir));
            }
            "ControllerPublishVolume" => {
                let node = decode::<proto::ControllerPublish>(body).node_id;
                self.require(attached_node.is_none_or(|attached_node| attached_node == node), "attached to two nodes")?;
                fs::write(attached, &node).unwrap();
                return Ok(proto::ControllerPublishResponse { publish_context: [("node".to_owned(), node)].into() }.encode_to_vec());
            }
            "ControllerUnpublishVolume" => {
                let node = decode::<proto::ControllerUnpublish>(body).node_id;
                let is_fenced = self.storage.join(format!("unreachable.{node}")).exists();
                self.require(is_fenced || !self.has_marker(&volume, &format!("staged.{node}")), "detached while staged")?;
                attached_node.filter(|attached_node| *attached_node == node).iter().for_each(|_| fs::remove_file(&attached).unwrap());
            }
            "ControllerExpandVolume" => {
                let capacity_bytes = decode::<proto::ControllerExpand>(body).capacity.unwrap().required_bytes;
                return Ok(proto::ControllerExpandResponse { capacity_bytes, node_expansion_required: true }.encode_to_vec());
            }
            "CreateSnapshot" => {
                let snapshot_id = decode::<proto::CreateSnapshot>(body).name;
                fs::create_dir_all(self.storage.join(&snapshot_id)).unwrap();
                let snapshot = Some(proto::Snapshot { snapshot_id, volume_id: volume, ready_to_use: true, ..Default::default() });
                return Ok(proto::SnapshotEntry { snapshot }.encode_to_vec());
            }
            "DeleteSnapshot" => fs::remove_dir(dir).unwrap(),
            _ => return Err((12, "not implemented".to_owned())),
        }
        Ok(Vec::new())
    }

    fn node(&self, method: &str, body: &[u8]) -> Reply {
        let volume = decode::<FirstField>(body).id;
        let (dir, node) = (self.storage.join(&volume), &self.node);
        let staged = dir.join(format!("staged.{node}"));
        let published = |target: &str| dir.join(format!("published.{node}.{}", target.rsplit('/').next().unwrap()));
        let bind = |from: &std::path::Path, to: &str, marker: PathBuf| {
            if !marker.exists() {
                fs::create_dir_all(to).unwrap();
                mount(Some(from), to, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
                fs::write(marker, "").unwrap();
            }
        };
        let unbind = |path: &str, marker: PathBuf| fs::remove_file(marker).iter().for_each(|()| unmount(path));
        match method {
            "NodeStageVolume" => {
                let request: proto::NodeStage = decode(body);
                self.require(
                    fs::read_to_string(dir.join("attached")).is_ok_and(|attached_node| attached_node == *node),
                    "staged before attached",
                )?;
                self.require(request.publish_context.get("node") == Some(node), "staged without the publish context")?;
                self.require(fs::exists(&request.staging_path).unwrap(), "staged without a staging directory")?;
                bind(&dir.join("data"), &request.staging_path, staged);
            }
            "NodePublishVolume" => {
                let request: proto::NodePublish = decode(body);
                self.require(staged.exists(), "published before staged")?;
                bind(request.staging_path.as_ref(), &request.target_path, published(&request.target_path));
            }
            "NodeUnpublishVolume" => {
                let path = decode::<proto::NodeUnmount>(body).path;
                unbind(&path, published(&path));
            }
            "NodeUnstageVolume" => {
                self.require(!self.has_marker(&volume, &format!("published.{node}")), "unstaged while published")?;
                unbind(&decode::<proto::NodeUnmount>(body).path, staged);
            }
            "NodeExpandVolume" => {
                self.require(published(&decode::<proto::NodeExpand>(body).volume_path).exists(), "expanded before published")?
            }
            _ => return Err((12, "not implemented".to_owned())),
        }
        Ok(Vec::new())
    }

    async fn call(&self, path: &str, body: &[u8]) -> Reply {
        let (service, method) = path.trim_start_matches("/csi.v1.").split_once('/').unwrap();
        let fault = || fs::read_to_string(self.storage.join(format!("fault.{method}"))).unwrap_or_default();
        while fault() == "hang" {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
        match (fault().as_str(), method) {
            ("fail", _) => Err((14, "injected failure".to_owned())),
            ("refuse", _) => Err((16, "invalid token".to_owned())),
            (fault, _) if fault.starts_with("failed to") => Err((13, fault.to_owned())),
            (_, "Probe") => Ok(Vec::new()),
            (_, "GetPluginInfo") => Ok(proto::PluginInfo { name: "test".to_owned(), vendor_version: "1".to_owned() }.encode_to_vec()),
            (_, "ControllerGetCapabilities") => Ok(capabilities(&[1, 2, 5, 9])),
            (_, "NodeGetCapabilities") => Ok(capabilities(&[1, 3])),
            (_, "NodeGetInfo") => Ok(proto::NodeInfo { node_id: self.node.clone(), ..Default::default() }.encode_to_vec()),
            (fault, _) => {
                self.log("calls", method);
                let reply = if service == "Node" { self.node(method, body) } else { self.controller(method, body) };
                if fault == "die" {
                    fs::remove_file(self.storage.join(format!("fault.{method}"))).unwrap();
                    std::process::exit(1);
                }
                reply
            }
        }
    }

    async fn respond(
        self,
        request: Request<Incoming>,
    ) -> Result<Response<impl hyper::body::Body<Data = Bytes, Error = Infallible>>, hyper::Error> {
        let path = request.uri().path().to_owned();
        let body = request.into_body().collect().await?.to_bytes();
        let (mut frames, mut trailers) = (Vec::new(), HeaderMap::new());
        let (code, message) = self.call(&path, &body[5..]).await.map_or_else(std::convert::identity, |reply| {
            let length = u32::try_from(reply.len()).unwrap().to_be_bytes();
            frames.push(Frame::data(Bytes::from([&[0_u8][..], &length[..], &reply[..]].concat())));
            (0, String::new())
        });
        trailers.insert("grpc-status", u16::from(code).into());
        trailers.insert("grpc-message", message.parse().unwrap());
        frames.push(Frame::trailers(trailers));
        Ok(Response::new(StreamBody::new(futures::stream::iter(frames.into_iter().map(Ok::<_, Infallible>)))))
    }

    async fn serve(self, endpoint: &str) {
        let listener = tokio::net::UnixListener::bind(endpoint.strip_prefix("unix://").unwrap()).unwrap();
        while let Ok((stream, _)) = listener.accept().await {
            let plugin = self.clone();
            let service = hyper::service::service_fn(move |request| plugin.clone().respond(request));
            tokio::spawn(hyper::server::conn::http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service));
        }
    }
}

/// Tests the plugin's call order checks. When `FLOE_TEST_CSI_NODE` is set, as in the plugin task, runs the plugin instead.
#[tokio::test]
async fn enforces_the_order_of_calls() {
    if let Ok(node) = env::var("FLOE_TEST_CSI_NODE") {
        return Plugin { storage: "/storage".into(), node }.serve(&env::var("CSI_ENDPOINT").unwrap()).await;
    }
    let storage = tempfile::tempdir().unwrap();
    let plugin = Plugin { storage: storage.path().to_owned(), node: "a".to_owned() };
    fs::create_dir(storage.path().join("v")).unwrap();
    let publish_to =
        |node: &str| proto::ControllerPublish { volume_id: "v".to_owned(), node_id: node.to_owned(), ..Default::default() }.encode_to_vec();
    let stage = proto::NodeStage { volume_id: "v".to_owned(), ..Default::default() }.encode_to_vec();
    assert_eq!(plugin.node("NodeStageVolume", &stage).unwrap_err().1, "staged before attached");
    plugin.controller("ControllerPublishVolume", &publish_to("a")).unwrap();
    assert_eq!(plugin.controller("ControllerPublishVolume", &publish_to("b")).unwrap_err().1, "attached to two nodes");
}
