//! `floe alloc fs`: lists and prints an allocation's files.

use super::{BYTES_PER_LINE, TAIL_LINES, last_lines, newest_alloc, resolve};
use crate::{
    args::AllocFsArgs,
    output::{self, columns},
};
use floe_api::{ApiClient, node::AllocFileInfo};
use futures::StreamExt;
use std::process::ExitCode;

pub(crate) async fn fs(client: &ApiClient, args: &AllocFsArgs) -> anyhow::Result<ExitCode> {
    let alloc = if args.job { newest_alloc(client, &args.alloc).await? } else { resolve::alloc(client, &args.alloc).await? };
    let id = alloc.id.as_str();
    let info = client.file_info(id, &args.path).await?;
    match (args.stat, info.is_dir) {
        (true, _) => output::line(table(&[info], args.machine)),
        (false, true) => output::line(table(&client.list_files(id, &args.path).await?, args.machine)),
        (false, false) => print(client, id, args).await?,
    }
    Ok(ExitCode::SUCCESS)
}

fn table(files: &[AllocFileInfo], raw_sizes: bool) -> String {
    let mut rows = vec![["Mode", "Size", "Modified Time", "Name"].map(output::bold).to_vec()];
    rows.extend(files.iter().map(|f| {
        let size = if raw_sizes { f.size.to_string() } else { output::bytes(f.size) };
        let slash = if f.is_dir && f.name != "/" { "/" } else { "" };
        vec![f.file_mode.clone(), size, output::timestamp(f.mod_time.0), format!("{}{slash}", f.name)]
    }));
    columns(&rows)
}

async fn print(client: &ApiClient, id: &str, args: &AllocFsArgs) -> anyhow::Result<()> {
    let from_end = args.tail || args.lines.is_some() || args.bytes.is_some();
    let lines = (from_end && args.bytes.is_none()).then(|| args.lines.unwrap_or(TAIL_LINES));
    let offset = args.bytes.or_else(|| Some((lines? as u64).saturating_mul(BYTES_PER_LINE))).unwrap_or(0);
    let query = [
        ("path", args.path.clone()),
        ("follow", args.follow.to_string()),
        ("origin", if from_end { "end" } else { "start" }.to_owned()),
        ("offset", offset.to_string()),
    ];
    let mut chunks = std::pin::pin!(client.read_file(id, &query).await?);
    let mut lines = lines;
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk?;
        match lines.take() {
            Some(count) => output::raw(last_lines(&chunk, count)),
            None => output::raw(&chunk),
        }
    }
    Ok(())
}
