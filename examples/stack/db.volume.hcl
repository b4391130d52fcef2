name      = "db"
type      = "host"
plugin_id = "mkdir"

# The postgres user of the image.
parameters {
  uid = "999"
  gid = "999"
}
