id        = "data"
name      = "data"
type      = "csi"
plugin_id = "csi.hetzner.cloud"

# For floe volume register: the provider's ID of an existing volume.
# external_id = "12345678"

# For floe volume create. Raise capacity_min and run it again to expand the volume.
capacity_min = "10GiB"

capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}

mount_options {
  fs_type = "ext4"
}

# topology_request {
#   required {
#     topology {
#       segments = { "csi.hetzner.cloud/location" = "fsn1" }
#     }
#   }
# }
