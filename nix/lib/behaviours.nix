# Generated from crates/model/src/behaviour.rs: the newest flakeVersion, and that from which each new behaviour applies.
{
  latest = 18;
  since = {
    flake-findings = 17;
    job-systems = 17;
    rehearsal-skips = 17;
  };
}
