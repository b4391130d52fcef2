// A table that renders long lists in pages.

import type { ComponentChildren, VNode } from "preact";
import { useState } from "preact/hooks";
import { Empty } from "./basics";

export interface Column<T> {
  title: string;
  cell: (row: T) => ComponentChildren;
  /** `wide` columns are hidden on narrow screens. */
  class?: string;
}

interface Props<T> {
  rows: T[];
  columns: (Column<T> | false)[];
  id: (row: T) => string | number;
  empty: ComponentChildren;
}

const PAGE_ROWS = 100;

export function Table<T>({ rows, columns, id, empty }: Props<T>): VNode {
  const [limit, setLimit] = useState(PAGE_ROWS);
  if (!rows.length) return <Empty>{empty}</Empty>;
  const shown = columns.filter((column) => column !== false);
  return (
    <div class="table">
      <table>
        <thead>
          <tr>
            {shown.map((column) => (
              <th key={column.title} scope="col" class={column.class}>
                {column.title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.slice(0, limit).map((row) => (
            <tr key={id(row)}>
              {shown.map((column) => (
                <td key={column.title} class={column.class}>
                  {column.cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
      {rows.length > limit && (
        <p class="empty">
          <button type="button" onClick={() => setLimit(limit + 2 * PAGE_ROWS)}>
            Show more ({(rows.length - limit).toLocaleString("en")} left)
          </button>
        </p>
      )}
    </div>
  );
}
