// The output of one task of an allocation.

import type { VNode } from "preact";
import { send, url } from "../../api/client";
import type { Allocation } from "../../api/types";
import { useTask } from "../../components/action";
import { isLive } from "../../components/allocs";
import { Failure } from "../../components/basics";
import { LogView, useStreams } from "../../components/log-view";
import { download } from "../../lib/format";
import { useTaskSelect } from "./task-select";

export function Logs({ alloc }: { alloc: Allocation }): VNode {
  const [task, taskSelect] = useTaskSelect(alloc);
  const [types, streamChoice] = useStreams();
  const saving = useTask();
  const save = (type: string): Promise<void> =>
    saving.run(async () => {
      const response = await send(url("/v1/client/fs/logs/{alloc}", { alloc: alloc.ID, task, type, plain: true }), { signal: null });
      download(`${task}.${type}.log`, await response.blob());
    });
  const sources = types.map((type) => ({ alloc: alloc.ID, task, type, label: "", isLive: isLive(alloc), createTime: alloc.CreateTime }));
  const label = `${types.join(" and ")} of ${task}`;
  return (
    <>
      <div class="toolbar">
        {taskSelect}
        {streamChoice}
        {types.map((type) => (
          <button key={type} type="button" disabled={saving.isBusy} onClick={() => save(type)}>
            Download {type}
          </button>
        ))}
      </div>
      {saving.error && <Failure error={saving.error} />}
      <LogView key={label} sources={sources} label={label} empty={`The task has written nothing to ${types.join(" or ")}.`} />
    </>
  );
}
