/* One polled read that many components use at once: a single request, and no empty first render for later users. */

import { useSyncExternalStore } from "react";

import { asFailure, type ApiFailure } from "./failure";
import { keepReading, type Reading, type Rhythm } from "./polling";

interface Snapshot<T> {
  data?: T;
  failure?: ApiFailure;
}

/** Create a hook for the result of `read`. It polls while a component uses it, and forgets the result afterwards. */
export function sharedRead<T>(read: (signal: AbortSignal) => Promise<T>, rhythm: Rhythm): () => Snapshot<T> & { reload: () => void } {
  const listeners = new Set<() => void>();
  let snapshot: Snapshot<T> = {};
  let reading: Reading | undefined;
  const update = async (signal: AbortSignal): Promise<boolean> => {
    let next: Snapshot<T>;
    try {
      next = { data: await read(signal) };
    } catch (error) {
      next = { ...snapshot, failure: asFailure(error) };
    }
    // After a logout, the answer belongs to the previous user
    if (signal.aborted) return true;
    snapshot = next;
    for (const listener of listeners) listener();
    return next.failure === undefined;
  };
  const subscribe = (listener: () => void): (() => void) => {
    listeners.add(listener);
    reading ??= keepReading(update, rhythm);
    return () => {
      listeners.delete(listener);
      if (listeners.size > 0) return;
      reading?.stop();
      reading = undefined;
      snapshot = {};
    };
  };
  const reload = (): void => reading?.reload();
  return function useShared() {
    return { ...useSyncExternalStore(subscribe, () => snapshot), reload };
  };
}
