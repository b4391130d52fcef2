//! A node's response to a host volume request.

use floe_model::wire;

wire! {
    /// A host volume as created on its node.
    pub struct MadeHostVolume {
        "HostPath" host_path: String,
        /// Zero if the capacity is not measured.
        "CapacityBytes" capacity_bytes: i64,
    }
}
