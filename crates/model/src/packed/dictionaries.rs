//! The LZ4 dictionaries of packed values: samples of their MessagePack encodings.
//!
//! They are part of the stored format and must never change. A field that they lack only takes more space.

pub(super) const RESOURCES: &[u8] =
    b"\x81\xa5Tasks\x80\x84\xa3Cpu\x81\xa9CpuShares\x00\xa6Memory\x82\xa8MemoryMB\x00\xabMemoryMaxMB\x00\xa8Networks\x90\
        \xa7Devices\x90\xa6Shared\x83\xa6DiskMB\x00\xa8Networks\x91\x8a\xa4Mode\xa6bridge\xa6Device\xa0\xa4CIDR\xa0\xa2IP\
        \xa0\xa3DNS\xc0\xadReservedPorts\x90\xacDynamicPorts\x91\x85\xa5Label\xa4http\xa5Value\x00\xa2To\x00\xabHostNetwork\
        \xa7default\xafIgnoreCollision\xc2\xa8Hostname\xa0\xa5MBits\xc0\xa3CNI\xc0\xa5Ports\x91\x84\xa5Label\xa4http\xa5Value\
        \x00\xa2To\x00\xa6HostIP\xa0";

pub(super) const METRICS: &[u8] =
    b"\xde\x00\x10\xaeNodesEvaluated\x00\xadNodesFiltered\x00\xabNodesInPool\x00\xa8NodePool\xa7default\xaeNodesAvailable\
        \x81\xa3dc1\x00\xadClassFiltered\x80\xb2ConstraintFiltered\x80\xaeNodesExhausted\x00\xaeClassExhausted\x80\xb2DimensionExhausted\
        \x80\xaeQuotaExhausted\x90\xb2ResourcesExhausted\x80\xa6Scores\x80\xaeAllocationTime\x00\xb1CoalescedFailures\x00\
        \xadScoreMetaData\x95\x83\xa6NodeID\xd9$\xa6Scores\x84\xa7binpack\xcb\xb1job-anti-affinity\xcb\x00\x00\x00\x00\x00\
        \x00\x00\x00\xadnode-affinity\xcb\x00\x00\x00\x00\x00\x00\x00\x00\xb7node-reschedule-penalty\xcb\x00\x00\x00\x00\
        \x00\x00\x00\x00\xa9NormScore\xcb";

pub(super) const TASK_STATES: &[u8] =
    b"\x87\xa5State\xa7running\xa6Failed\xc2\xa8Restarts\x00\xabLastRestart\x00\xa9StartedAt\xcf\xaaFinishedAt\x00\xa6Events\
        \x93\xde\x00\x19\xa4Type\xa8Received\xa4Time\xcf\xaeDisplayMessage\xb7Task received by client\xa7Details\x80\xa7Message\
        \xa0\xa9FailsTask\xc2\xadRestartReason\xa0\xaaSetupError\xa0\xabDriverError\xa0\xadDriverMessage\xa0\xa8ExitCode\
        \x00\xa6Signal\x00\xaaKillReason\xa0\xabKillTimeout\x00\xa9KillError\xa0\xaaStartDelay\x00\xadDownloadError\xa0\
        \xafValidationError\xa0\xa9DiskLimit\x00\xa8DiskSize\x00\xadFailedSibling\xa0\xaaVaultError\xa0\xb0TaskSignalReason\
        \xa0\xaaTaskSignal\xa0\xadGenericSource\xa0\xaaTask Setup\xa7Started\xb6Task started by client\xaaTerminated\xacExit Code: 0\
        \x83\xa9exit_code\xa10\xaaoom_killed\xa5false\xa6signal\xa10";
