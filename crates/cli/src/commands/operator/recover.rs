//! `floe operator recover`: forms a new cluster from the surviving servers after a majority is permanently lost.
//!
//! On the server with the most recent log, it creates a single-server cluster. On every other survivor, it moves the log aside so that the
//! server joins that cluster. If no server survives, it rebuilds an initial server from a snapshot ([`from_snapshot`]). None of that touches the
//! tasks on clients. If those are lost too, see [`super::from_repository`]. Every mode is a dry run without `-confirm`.

mod from_snapshot;

use crate::{
    args::RecoverArgs,
    output::{self, View, row, table},
};
use anyhow::{Context, bail};
use floe_consensus::{Clock, DataDir, Entropy, LogSummary, Member, OsEntropy, Position, ServerId, SystemClock};
use floe_state::Stamp;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    process::ExitCode,
};

/// The subdirectory of the data directory that holds the Raft log and snapshots.
const SERVER_DIR: &str = "server";
/// The Raft log file in that subdirectory.
const LOG_FILE: &str = "raft.redb";
/// The name of that subdirectory after it is moved aside.
const BACKUP_DIR: &str = "server.before-recovery";

pub(in crate::commands) async fn command(args: &RecoverArgs) -> anyhow::Result<ExitCode> {
    if let Some(file) = &args.from_snapshot {
        return from_snapshot::command(args, file).await;
    }
    let data_dir = args.data_dir.as_deref().context("-data-dir is missing")?;
    // Check that the log exists before opening it, because opening a missing log would create it.
    let log = data_dir.join(SERVER_DIR).join(LOG_FILE);
    let has_log = log.try_exists().with_context(|| format!("look for {} (run this as root, or as the agent's user)", log.display()))?;
    let has_backup = args.rejoin.is_some() && data_dir.join(BACKUP_DIR).is_dir();
    if !has_log && !has_backup {
        bail!("{} is not a server's data directory; -data-dir must be the agent's data_dir", data_dir.display());
    }
    let dir = DataDir::open(data_dir)?;
    match &args.rejoin {
        Some(after) => rejoin(args, data_dir, dir, parse_position(after)?).await,
        None => recover(args, dir).await,
    }
}

async fn read_summary(dir: &DataDir) -> anyhow::Result<LogSummary> {
    let dir = dir.clone();
    Ok(tokio::task::spawn_blocking(move || LogSummary::read(&dir)).await.context("read the data directory")??)
}

async fn recover(args: &RecoverArgs, dir: DataDir) -> anyhow::Result<ExitCode> {
    let summary = read_summary(&dir).await?;
    show(&summary);
    let survivors = args.survivor.iter().map(|name| find_member(&summary, name)).collect::<anyhow::Result<BTreeSet<ServerId>>>()?;
    let removed = summary.lost_members(&survivors)?;
    let names = removed.iter().map(|m| format!("{} ({})", m.address.name, m.id)).collect::<Vec<_>>().join(", ");
    let mut text = format!(
        "This server becomes the only voter of a new cluster, with all entries up to {}. Entries that were acknowledged without this server are lost; \
         entries that were in flight may be applied. Recover on the server whose last entry has the highest term, and among those the highest \
         index: run this command without -confirm on each surviving server, and compare.\n",
        format_position(summary.last)
    );
    if !names.is_empty() {
        text += &format!(
            "\nThese servers are removed permanently: {names}. Make sure that they are stopped, and run `floe operator reset -data-dir DIR` on each \
             before it starts again: if they cannot reach this server, a majority of them would continue as the old cluster.\n"
        );
    }
    if !survivors.is_empty() {
        text += "\nOn each other survivor run the command with -rejoin next, before its agent is started.\n";
    }
    output::line(text);
    if !args.confirm {
        output::line("Nothing was changed. To do it, run the same command with -confirm.");
        return Ok(ExitCode::SUCCESS);
    }
    let stamp = Stamp { now: SystemClock.now(), seed: OsEntropy.seed() };
    let recovered = floe_consensus::recover(dir, survivors, stamp).await?;
    output::line(format!(
        "This server is a cluster of its own now. Start its agent; then let other servers join, with tokens (floe server token -server).\nOn other survivors: \
         floe operator recover -data-dir DIR -rejoin {}",
        format_position(summary.last)
    ));
    debug_assert!(recovered.last > summary.last);
    Ok(ExitCode::SUCCESS)
}

async fn rejoin(args: &RecoverArgs, data_dir: &Path, dir: DataDir, recovered: Position) -> anyhow::Result<ExitCode> {
    let server = data_dir.join(SERVER_DIR);
    // The log may be missing: an earlier run may have stopped right after moving it aside.
    if server.join(LOG_FILE).is_file() {
        let summary = read_summary(&dir).await?;
        show(&summary);
        if summary.last > recovered {
            bail!(
                "the last entry of this server is {}, after {} of the recovered one: it has entries that were lost there. Keep this data directory; recovering \
                 here instead keeps more",
                format_position(summary.last),
                format_position(recovered)
            );
        }
    }
    let backup = backup_path(data_dir)?;
    output::line(format!(
        "The log and the snapshots of this server are set aside as {}, and it joins the recovered cluster under its id: name the recovered server in \
         retry_join, and start the agent. Its tasks keep running.\n",
        backup.display()
    ));
    if !args.confirm {
        output::line("Nothing was changed. To do it, run the same command with -confirm.");
        return Ok(ExitCode::SUCCESS);
    }
    if server.is_dir() {
        std::fs::rename(&server, &backup).with_context(|| format!("set {} aside", server.display()))?;
        floe_os::sync(data_dir).context("set the log aside")?;
    }
    // Clear the membership only after the move: a server that has dropped its membership must not find its old log.
    crate::agent::clear_membership(data_dir)?;
    output::line("Done. Start the agent.");
    Ok(ExitCode::SUCCESS)
}

/// Picks an unused path for the directory that is moved aside.
fn backup_path(data_dir: &Path) -> anyhow::Result<PathBuf> {
    let names = (0..1000).map(|n| data_dir.join(if n == 0 { BACKUP_DIR.to_owned() } else { format!("{BACKUP_DIR}.{n}") }));
    names.into_iter().find(|path| !path.exists()).context("a thousand logs were set aside here already: remove some")
}

/// Prints the Raft state and members found in the data directory.
fn show(summary: &LogSummary) {
    let or_unknown = |p: Option<Position>| p.map_or_else(|| "unknown".to_owned(), format_position);
    let snapshot = summary.snapshot.map_or_else(|| "none".to_owned(), |s| format!("{}-{}", s.term, s.index));
    output::line(format!(
        "Server        {}\nCluster       {}\nLast entry    {} (term-index)\nCommitted     {} or later\nVoted in term {}\nSnapshot      {}\n",
        summary.id,
        summary.cluster.as_ref().map_or("none", |c| c.as_str()),
        format_position(summary.last),
        or_unknown(summary.committed),
        summary.term,
        snapshot
    ));
    let members = table(["Node", "ID", "Address", "Voter"], &summary.members, |m| row![m.address.name, m.id, m.address.rpc, m.is_voter]);
    members.then(View::line("")).print();
}

/// Finds a member by name or ID.
fn find_member(summary: &LogSummary, name: &str) -> anyhow::Result<ServerId> {
    let found: Vec<&Member> = summary.members.iter().filter(|m| m.id.as_str() == name || m.address.name == name).collect();
    match found.as_slice() {
        [member] => Ok(member.id.clone()),
        [] => bail!("{name} is not a member of this server's cluster; use a name or ID from the list above"),
        _ => bail!("{name} is the name of several members; use the ID"),
    }
}

fn format_position(position: Position) -> String {
    format!("{}-{}", position.term, position.index)
}

fn parse_position(text: &str) -> anyhow::Result<Position> {
    let parsed = text.split_once('-').and_then(|(term, index)| Some(Position { term: term.parse().ok()?, index: index.parse().ok()? }));
    parsed.with_context(|| format!("{text} is not a term and an index, as in 7-1234"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn position_round_trips_and_orders_by_term_first() {
        let at = |text: &str| parse_position(text).unwrap();
        assert_eq!(format_position(at("7-1234")), "7-1234");
        assert!(at("8-1") > at("7-1234") && at("7-1235") > at("7-1234"));
        for invalid in ["7", "7-", "-7", "a-b", "7-1-2"] {
            assert!(parse_position(invalid).is_err(), "{invalid}");
        }
    }
}
