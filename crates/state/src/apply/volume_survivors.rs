//! Keeps the volumes whose disks have outlived their cluster, when a new cluster recovers that one's state.

use super::writer::Writer;
use crate::{State, volume_marks::is_namesake};
use floe_model::{
    HostVolume, Timestamp,
    volume_mark::{DataRecord, VolumeMark},
    volume_operation::{VolumeBackupStatus, VolumeKey, VolumeRef},
};

impl State {
    /// Gives each volume of a lost node to the node of `current` that has its name and reports its data, if that is among `with_files`.
    /// Returns those volumes.
    pub fn adopt_surviving_volumes(&mut self, current: &State, with_files: &[VolumeKey], now: Timestamp) -> Vec<VolumeRef> {
        let reports = with_files
            .iter()
            .filter_map(|key| current.volume_mark(key))
            .filter(|row| row.record.successor.is_none() && !row.is_missing())
            .map(|row| &row.record);
        let survivors: Vec<_> = reports.filter_map(|report| Some((self.lost_original(current, report)?, report))).collect();
        let mut writer = Writer::outside_log(self, now);
        survivors.iter().map(|(lost, report)| writer.adopt_survivor(lost, report)).collect()
    }

    fn lost_original(&self, current: &State, report: &DataRecord) -> Option<VolumeRef> {
        current.node(&report.volume.node_id).filter(|node| !node.status.is_unreachable())?;
        let has_survived = self.volume_marks().filter(|row| row.expected().is_some_and(|mark| mark.is_met_by(report.found.as_ref())));
        let mut lost = has_survived.map(|row| &row.record.volume).filter(|volume| current.node(&volume.node_id).is_none());
        lost.find(|volume| is_namesake(volume, &report.volume) && volume.id == report.volume.id && !self.is_superseded(&volume.key()))
            .cloned()
    }
}

impl Writer<'_> {
    /// The restore brings the volume's mark from the running cluster.
    fn adopt_survivor(&mut self, lost: &VolumeRef, report: &DataRecord) -> VolumeRef {
        let volume = VolumeRef { node_id: report.volume.node_id.clone(), ..lost.clone() };
        self.remove::<VolumeMark>(&lost.key());
        self.remove_hold(&lost.key());
        if let Some(status) = self.remove::<VolumeBackupStatus>(&lost.key()) {
            self.put(VolumeBackupStatus { volume: volume.clone(), ..VolumeBackupStatus::clone(&status) });
        }
        self.pass_claims(lost, &volume);
        if let Some(row) = self.state.host_volume(&volume.id).cloned() {
            self.put_host_volume(HostVolume { node_id: volume.node_id.clone(), host_path: report.path.clone(), ..HostVolume::clone(&row) });
        }
        volume
    }
}
