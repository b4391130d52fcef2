server {
  job_gc_threshold = "-1h"
}
