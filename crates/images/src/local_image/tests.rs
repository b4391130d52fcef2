//! Reading local images for a push.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use super::*;
use serde_json::json;

/// A pushed image's digest is stored in jobs, so a changed manifest would redeploy unchanged images.
#[test]
fn manifest_format_is_fixed() {
    let dir = tempfile::tempdir().unwrap();
    let layer = Digest::of(b"layer");
    let config = json!({ "architecture": "arm64", "os": "linux", "rootfs": { "diff_ids": [layer] } }).to_string();
    for (name, content) in [("manifest.json", r#"[{"Config":"c","RepoTags":null,"Layers":["l"]}]"#), ("c", &config), ("l", "layer")] {
        std::fs::write(dir.path().join(name), content).unwrap();
    }
    let image = PortableImage::read(&ImageFiles::in_dir(dir.path().to_owned()), Selection::default()).unwrap();
    let expected = format!(
        concat!(
            r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","#,
            r#""config":{{"mediaType":"application/vnd.oci.image.config.v1+json","digest":"{}","size":{}}},"#,
            r#""layers":[{{"mediaType":"application/vnd.oci.image.layer.v1.tar","digest":"{}","size":5}}]}}"#
        ),
        Digest::of(config.as_bytes()),
        config.len(),
        layer
    );
    assert_eq!(String::from_utf8(image.manifest).unwrap(), expected);
    assert_eq!((image.name, image.architecture.as_str()), (None, "arm64"));
    assert_eq!(io::read_to_string(image.layers[0].open()).unwrap(), "layer");
}
