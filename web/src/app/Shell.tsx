/* The frame around every page: head, tree, content, tasks at the bottom. */

import { Alert, Page, PageSidebar, PageSidebarBody, Spinner } from "@patternfly/react-core";
import { Suspense, useCallback, useEffect, useMemo, useState, type ReactElement } from "react";

import { localNode, useLive } from "../api/live";
import type { Session } from "../api/session";
import { formatRoute } from "../logic/route";
import { DatacenterPage } from "../datacenter/DatacenterPage";
import { Boundary } from "../shared/Boundary";
import { lazy, loadAllParts } from "../shared/lazy";
import { Head } from "./Head";
import { TaskNotice, type Notice } from "./TaskNotice";
import { WarningNotices } from "./WarningNotices";
import { TasksContext, type NoticeOptions } from "./tasksContext";
import { Tree } from "./Tree";
import { useRoute } from "./useRoute";

const NodePage = lazy(() => import("../node/NodePage"));
const GuestPage = lazy(() => import("../guest/GuestPage"));
const StoragePage = lazy(() => import("../storage/StoragePage"));
const PoolPage = lazy(() => import("../pools/PoolPage"));
const TaskViewer = lazy(() => import("../tasks/TaskViewer"));
const BottomPanel = lazy(() => import("../tasks/BottomPanel"));

/** Below this the tree lies over the page and closes after a choice; PatternFly's own limit. */
const NARROW = 1200;

export function Shell({ session }: { session: Session }): ReactElement {
  const route = useRoute();
  const live = useLive();
  const [task, setTask] = useState<{ upid: string; laterNode: string | undefined }>();
  const [isNarrow, setNarrow] = useState(() => innerWidth < NARROW);
  const [isTreeOpen, setTreeOpen] = useState(!isNarrow);
  const [notices, setNotices] = useState<readonly Notice[]>([]);
  const tasks = useMemo(
    () => ({
      open: (upid: string, laterNode?: string) => setTask({ upid, laterNode }),
      notify: (upid: string, options: NoticeOptions = {}) => setNotices((before) => [...before, { upid, ...options }]),
    }),
    [],
  );
  const removeNotice = useCallback((upid: string) => setNotices((before) => before.filter((notice) => notice.upid !== upid)), []);
  const chosen = useCallback(() => {
    if (isNarrow) setTreeOpen(false);
  }, [isNarrow]);
  const closeTask = useCallback(() => setTask(undefined), []);
  useEffect(() => {
    if (live.ready) void loadAllParts();
  }, [live.ready]);
  const title = live.cluster?.name ?? localNode(live);
  useEffect(() => {
    document.title = title ? `${title} - quorate` : "quorate";
  }, [title]);

  return (
    <TasksContext value={tasks}>
      <Page
        masthead={
          <Head
            session={session}
            cluster={live.cluster?.name}
            node={localNode(live)}
            onToggle={() => setTreeOpen((open) => !open)}
            isTreeOpen={isTreeOpen}
          />
        }
        sidebar={
          <PageSidebar isSidebarOpen={isTreeOpen} id="tree">
            <PageSidebarBody>
              {isTreeOpen && <Tree live={live} route={route} onChoose={chosen} />}
            </PageSidebarBody>
          </PageSidebar>
        }
        onPageResize={(_, { mobileView }: { mobileView: boolean }) => {
          // Without this handler the page does not know that it is narrow, and the tree never shows
          if (mobileView === isNarrow) return;
          setNarrow(mobileView);
          setTreeOpen(!mobileView);
        }}
        mainContainerId="content"
        className="q-page"
      >
        <div className="q-content">
          {live.failure && (
            <Alert
              isInline
              variant="warning"
              component="p"
              title={live.failure.isUnreachable ? "The node does not answer; what you see may be old." : "The state could not be read."}
              className="q-failure"
            >
              {live.failure.message}
            </Alert>
          )}
          {live.cluster?.quorate === 0 && !live.isOld && (
            <Alert
              isInline
              variant="danger"
              component="p"
              title={`No quorum: ${localNode(live) ?? "this node"} cannot change anything, and guests cannot be started.`}
              className="q-failure"
            >
              It is connected to {live.members.filter((member) => member.online).length} of {live.members.length} nodes,
              itself included. <a href="#/datacenter/summary">Who is missing</a>
            </Alert>
          )}
          <Boundary place={formatRoute(route)} what="The page">
            <Suspense fallback={<Spinner className="q-waiting" aria-label="Loading the page" />}>
              {route.place === "datacenter" && <DatacenterPage tab={route.tab} live={live} />}
              {route.place === "node" && <NodePage key={route.node} node={route.node} live={live} />}
              {route.place === "pool" && <PoolPage key={route.pool} pool={route.pool} tab={route.tab} live={live} />}
              {route.place === "guest" && <GuestPage key={route.id} id={route.id} live={live} />}
              {route.place === "storage" && <StoragePage key={`${route.node}/${route.storage}`} node={route.node} storage={route.storage} tab={route.tab} live={live} />}
            </Suspense>
          </Boundary>
        </div>
        <Boundary what="The list of tasks">
          <Suspense fallback={null}>{live.ready && <BottomPanel live={live} />}</Suspense>
        </Boundary>
        <section className="q-notices" aria-label="Notices" aria-live="polite">
          <WarningNotices />
          {notices.map((notice) => (
            <TaskNotice key={notice.upid} {...notice} onDone={removeNotice} />
          ))}
        </section>
        {task && (
          <Boundary key={task.upid} what="The task's log" onClose={closeTask}>
            <Suspense fallback={null}>
              <TaskViewer
                upid={task.upid}
                renamed={live.members.find(({ name }) => name === task.laterNode)?.name}
                onClose={closeTask}
              />
            </Suspense>
          </Boundary>
        )}
      </Page>
    </TasksContext>
  );
}
