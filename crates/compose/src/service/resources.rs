//! Memory, CPU and process limits.

use super::Service;
use crate::{
    Error,
    hcl::Block,
    node::{Fields, Node, thousandths},
};

/// The memory that a service reserves unless it states a reservation. It is not a limit.
const RESERVED_MIB: u64 = 128;
/// The least memory that a task may have.
const MIN_MIB: u64 = 10;
/// floe counts CPU in MHz, and Compose in cores.
const MHZ_PER_CORE: u64 = 2000;

impl Service<'_> {
    pub(super) fn resources(&mut self) -> Result<Block, Error> {
        let mut resources = self.deploy.map("resources")?;
        let (mut limits, mut reservations) = (resources.map("limits")?, resources.map("reservations")?);
        let mut block = Block::new("resources");

        let cpu_limit = limits.take("cpus").or(self.fields.take("cpus"));
        let limit_mhz = cpu_limit.as_ref().map(megahertz).transpose()?.filter(|mhz| *mhz > 0);
        limit_mhz.into_iter().for_each(|mhz| self.compose.set("millicores", mhz * 1000 / MHZ_PER_CORE));
        for request in [reservations.list("devices"), self.fields.list("gpus")].concat() {
            if self.project.input.options.checks_node {
                block.push(self.gpus(request)?);
            } else {
                self.out.skip(&request.path, "add a device block to the task's resources");
            }
        }
        if let Some(mhz) = limit_mhz.filter(|_| !self.project.input.options.compose_block) {
            block.set("cpu", mhz);
            self.config.set("cpu_hard_limit", true);
        } else if let Some(mhz) = reservations.parse("cpus", megahertz)?.filter(|mhz| *mhz > 0) {
            block.set("cpu", mhz);
        }

        let mebibytes = |bytes: Option<u64>| bytes.filter(|bytes| *bytes > 0).map(|bytes| bytes.div_ceil(1 << 20).max(MIN_MIB));
        let limit = mebibytes(limits.parse("memory", Node::bytes)?.or(self.fields.parse("mem_limit", Node::bytes)?));
        let reserved = mebibytes(reservations.parse("memory", Node::bytes)?.or(self.fields.parse("mem_reservation", Node::bytes)?));
        block.set("memory", reserved.unwrap_or(RESERVED_MIB).min(limit.unwrap_or(u64::MAX)));
        block.set("memory_max", limit.map_or_else(|| "-1 # no limit".to_owned(), |limit| limit.to_string()));

        let pids = limits.parse("pids", Node::number::<i64>)?.or(self.fields.parse("pids_limit", Node::number)?);
        pids.filter(|pids| *pids > 0).into_iter().for_each(|pids| self.config.set("pids_limit", pids));
        [limits, reservations, resources].into_iter().for_each(|fields| self.out.skip_rest(fields));
        Ok(block)
    }

    fn gpus(&mut self, request: Node) -> Result<Block, Error> {
        let path = request.path.clone();
        let mut fields = if request.is_map() { request.fields()? } else { Fields::default() };
        let count = fields.string("count")?.and_then(|count| count.parse::<u32>().ok());
        if count.is_none() {
            self.out.note(&path, "the service reserves one GPU; count asks for more");
        }
        let vendor = fields.string("driver")?.filter(|driver| driver != "cdi").unwrap_or_else(|| "nvidia".to_owned());
        // The node's CDI specification gives all of them.
        fields.take("capabilities");
        self.out.skip_rest(fields);
        Ok(Block::labelled("device", &format!("{vendor}/gpu")).with("count", count.unwrap_or(1)))
    }
}

fn megahertz(cores: &Node) -> Result<u64, Error> {
    let mhz = thousandths(cores.str()?).and_then(|thousandths| thousandths.checked_mul(MHZ_PER_CORE));
    mhz.map(|mhz| mhz / 1000).ok_or_else(|| cores.error("expected a number of cores, such as 0.5"))
}
