//! `floe alloc fs`: lists and prints an allocation's files.

use super::{
    logs::{TAIL_LINES, last_lines},
    resolve,
};
use crate::{
    args::AllocFsArgs,
    output::{self, View, row, table},
};
use floe_api::{ApiClient, node::AllocFileInfo};
use futures::StreamExt;

/// How much of a file's end is searched for lines at first.
const FIRST_WINDOW_BYTES: u64 = 64 << 10;

pub(crate) async fn fs(client: &ApiClient, args: &AllocFsArgs) -> anyhow::Result<View> {
    let alloc = if args.job {
        resolve::newest_alloc(client, &resolve::job(client, &args.alloc).await?, None).await?
    } else {
        resolve::alloc(client, &args.alloc).await?
    };
    let id = alloc.id.as_str();
    let info = client.file_info(id, &args.path).await?;
    match (args.stat, info.is_dir) {
        (true, _) => Ok(listing(&[info], args.machine)),
        (false, true) => Ok(listing(&client.list_files(id, &args.path).await?, args.machine)),
        (false, false) => print(client, id, args, info.size).await.map(|()| View::default()),
    }
}

fn listing(files: &[AllocFileInfo], raw_sizes: bool) -> View {
    table(["Mode", "Size", "Modified Time", "Name"], files, |f| {
        let size = if raw_sizes { f.size.to_string() } else { output::bytes(f.size) };
        let slash = if f.is_dir && f.name != "/" { "/" } else { "" };
        row![f.file_mode, size, output::time(f.mod_time.0), format!("{}{slash}", f.name)]
    })
}

async fn print(client: &ApiClient, id: &str, args: &AllocFsArgs, size: u64) -> anyhow::Result<()> {
    let (origin, offset) = match (args.bytes, args.lines.or(args.tail.then_some(TAIL_LINES))) {
        (Some(bytes), _) => ("end", bytes),
        (None, Some(count)) => ("start", start_of_last_lines(client, id, &args.path, size, count).await?),
        (None, None) => ("start", 0),
    };
    let query =
        [("path", args.path.clone()), ("follow", args.follow.to_string()), ("origin", origin.to_owned()), ("offset", offset.to_string())];
    let mut chunks = std::pin::pin!(client.read_file(id, &query).await?);
    while let Some(chunk) = chunks.next().await {
        output::raw(&chunk?);
    }
    Ok(())
}

/// The offset of the last `count` lines in a file's first `size` bytes. Reads more of the file's end until they are all there.
async fn start_of_last_lines(client: &ApiClient, id: &str, path: &str, size: u64, count: usize) -> anyhow::Result<u64> {
    let mut window = FIRST_WINDOW_BYTES;
    loop {
        let start = size.saturating_sub(window);
        let length = usize::try_from(size - start)?;
        let query = [("path", path.to_owned()), ("origin", "start".to_owned()), ("offset", start.to_string())];
        let (mut chunks, mut text) = (std::pin::pin!(client.read_file(id, &query).await?), Vec::new());
        while text.len() < length
            && let Some(chunk) = chunks.next().await
        {
            text.extend_from_slice(&chunk?);
        }
        text.truncate(length);
        let skipped = text.len() - last_lines(&text, count).len();
        if skipped > 0 || start == 0 {
            return Ok(start + skipped as u64);
        }
        window = window.saturating_mul(4);
    }
}
