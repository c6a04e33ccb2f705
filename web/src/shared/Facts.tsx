/* Terms with their values, side by side. */

import { DescriptionList, DescriptionListDescription, DescriptionListGroup, DescriptionListTerm } from "@patternfly/react-core";
import type { ReactElement, ReactNode } from "react";

export function Facts({ termWidth = "5.5rem", children }: { termWidth?: string; children: ReactNode }): ReactElement {
  return (
    <DescriptionList isHorizontal isCompact termWidth={termWidth} className="q-facts">
      {children}
    </DescriptionList>
  );
}

export function Fact({ term, children }: { term: string; children: ReactNode }): ReactElement {
  return (
    <DescriptionListGroup>
      <DescriptionListTerm>{term}</DescriptionListTerm>
      <DescriptionListDescription>{children}</DescriptionListDescription>
    </DescriptionListGroup>
  );
}
