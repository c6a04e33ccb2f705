/* Showing a task from anywhere: its log, or a brief notice. */

import { createContext, useContext } from "react";

export interface NoticeOptions {
  /** What the task does; by default it follows from the task's type. */
  title?: string;
  /** Called once if the task ends without an error, also after the user has dismissed the notice. */
  onSuccess?: () => void;
}

interface Tasks {
  /** `laterNode`: the name that the task gives its own node. */
  open: (upid: string, laterNode?: string) => void;
  /** For quick actions: a notice that disappears after success and stays after a failure. */
  notify: (upid: string, options?: NoticeOptions) => void;
}

export const TasksContext = createContext<Tasks>({ open: () => undefined, notify: () => undefined });

export function useTasks(): Tasks {
  return useContext(TasksContext);
}
