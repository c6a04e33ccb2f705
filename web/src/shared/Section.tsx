/* A titled card of a page, with the buttons that belong to it. */

import { Card, CardBody, Title } from "@patternfly/react-core";
import type { ReactElement, ReactNode } from "react";

export function Section({ title, buttons, children }: { title: string; buttons?: ReactNode; children: ReactNode }): ReactElement {
  return (
    <Card isCompact component="section" aria-label={title}>
      <CardBody className="q-stack">
        <div className="q-heading q-section-head">
          <Title headingLevel="h2" size="md">
            {title}
          </Title>
          <div className="q-buttons">{buttons}</div>
        </div>
        {children}
      </CardBody>
    </Card>
  );
}
