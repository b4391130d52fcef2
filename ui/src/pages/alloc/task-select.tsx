// Selects one of an allocation's tasks, by the query parameter `task`.

import type { VNode } from "preact";
import type { Allocation } from "../../api/types";
import { useParameter } from "../../state/router";

/** Returns the selected task and the control. The default is the first main task. */
export function useTaskSelect(alloc: Allocation): [string, VNode] {
  const [wanted, select] = useParameter("task");
  const tasks = alloc.Job?.TaskGroups.find((group) => group.Name === alloc.TaskGroup)?.Tasks ?? [];
  const selected = (tasks.find((task) => task.Name === wanted) ?? tasks.find((task) => !task.Lifecycle) ?? tasks[0])?.Name ?? "";
  const control = (
    <select aria-label="Task" value={selected} onChange={(event) => select(event.currentTarget.value)}>
      {tasks.map(({ Name }) => (
        <option key={Name} value={Name}>
          {Name}
        </option>
      ))}
    </select>
  );
  return [selected, control];
}
