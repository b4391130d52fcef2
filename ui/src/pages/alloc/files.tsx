// Browses an allocation's directory.

import type { VNode } from "preact";
import { get, send, url } from "../../api/client";
import type { Allocation, Schemas } from "../../api/types";
import { useTask } from "../../components/action";
import { Ago, Card, Empty, Failure, Loaded, Notice } from "../../components/basics";
import { Icon } from "../../components/icon";
import { Table } from "../../components/table";
import { bytes, download, MIB } from "../../lib/format";
import { useResource } from "../../state/resource";
import { links, useParameter } from "../../state/router";

const MAX_PREVIEW_BYTES = MIB / 2;
/** A download is held in the browser's memory. */
const MAX_DOWNLOAD_BYTES = 512 * MIB;

type Entry = Schemas["AllocFileInfo"];
type Content = { entries: Entry[] } | { file: Entry; text: string };

async function read(alloc: string, path: string): Promise<Content> {
  const file = await get("/v1/client/fs/stat/{alloc}", { alloc, path });
  if (file.IsDir) return { entries: await get("/v1/client/fs/ls/{alloc}", { alloc, path }) };
  const response = await send(url("/v1/client/fs/readat/{alloc}", { alloc, path, offset: 0, limit: MAX_PREVIEW_BYTES }));
  return { file, text: await response.text() };
}

function Preview({ alloc, path, file, text }: { alloc: string; path: string; file: Entry; text: string }): VNode {
  const task = useTask();
  const save = async (): Promise<void> => {
    const response = await send(url("/v1/client/fs/cat/{alloc}", { alloc, path }), { signal: null });
    download(file.Name, await response.blob());
  };
  const aside = (
    <>
      <span class="muted">{bytes(file.Size)}</span>
      <button type="button" disabled={task.isBusy || file.Size > MAX_DOWNLOAD_BYTES} onClick={() => task.run(save)}>
        Download
      </button>
    </>
  );
  const isBinary = text.includes("\0");
  return (
    <Card title={file.Name} aside={aside}>
      {task.error && <Failure error={task.error} />}
      {file.Size > MAX_DOWNLOAD_BYTES && <Notice tone="idle">Use floe alloc fs to download a file of this size.</Notice>}
      {!isBinary && file.Size > MAX_PREVIEW_BYTES && <Notice tone="idle">Only the first {bytes(MAX_PREVIEW_BYTES)} are shown.</Notice>}
      {isBinary || !text ? <Empty>The file is {isBinary ? "binary" : "empty"}.</Empty> : <pre>{text}</pre>}
    </Card>
  );
}

export function Files({ alloc }: { alloc: Allocation }): VNode {
  const parts = useParameter("path")[0].split("/").filter(Boolean);
  const path = `/${parts.join("/")}`;
  const content = useResource(path, () => read(alloc.ID, path));
  const href = (names: string[]): string => `${links.alloc(alloc.ID)}/files?path=${encodeURIComponent(names.join("/"))}`;
  const crumbs = ["allocation", ...parts].map((name, depth) => ({ name, target: href(parts.slice(0, depth)) }));
  return (
    <>
      <nav class="page-title" aria-label="Path">
        {crumbs.map(({ name, target }) => (
          <a key={target} class="parent" href={target}>
            {name}
          </a>
        ))}
      </nav>
      <Loaded resource={content}>
        {(loaded) =>
          "file" in loaded ? (
            <Preview alloc={alloc.ID} path={path} {...loaded} />
          ) : (
            <Card>
              <Table
                rows={[...loaded.entries].sort((a, b) => Number(b.IsDir) - Number(a.IsDir) || a.Name.localeCompare(b.Name))}
                id={(entry) => entry.Name}
                empty="The directory is empty."
                columns={[
                  {
                    title: "Name",
                    cell: (entry) => (
                      <a href={href([...parts, entry.Name])}>
                        <Icon name={entry.IsDir ? "folder" : "file"} /> {entry.Name}
                      </a>
                    ),
                  },
                  { title: "Size", class: "number", cell: (entry) => (entry.IsDir ? "" : bytes(entry.Size)) },
                  { title: "Mode", class: "wide", cell: (entry) => <code>{entry.FileMode}</code> },
                  { title: "Modified", class: "wide", cell: (entry) => <Ago time={entry.ModTime} /> },
                ]}
              />
            </Card>
          )
        }
      </Loaded>
    </>
  );
}
