/* Lets a field keep its dialog from being submitted until the field knows its value. */

import { createContext, useContext, useLayoutEffect } from "react";

/** Adds `step` to the number of fields that the dialog waits for. */
export const AwaitedFields = createContext<(step: number) => void>(() => undefined);

export function useAwaited(isLoading: boolean): void {
  const count = useContext(AwaitedFields);
  useLayoutEffect(() => {
    if (!isLoading) return;
    count(1);
    return () => count(-1);
  }, [isLoading, count]);
}
