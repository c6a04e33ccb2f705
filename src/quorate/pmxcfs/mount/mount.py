"""The mount: the file system as the kernel sees it, put together from its parts.

Names are in ``names``, ``listings`` and ``attributes``, content in ``files`` and ``write_back``, what the
kernel must forget in ``invalidation``. All look things up in one ``Namespace``.
"""

from __future__ import annotations

from collections.abc import Callable

from quorate.fuse.abi import Opcode
from quorate.fuse.operations import Handler, Operations, Reply
from quorate.fuse.requests import RenameIn, Request
from quorate.pmxcfs.mount.answers import Answers
from quorate.pmxcfs.mount.attributes import Attributes
from quorate.pmxcfs.mount.files import Files
from quorate.pmxcfs.mount.handles import Handles
from quorate.pmxcfs.mount.invalidation import Invalidation
from quorate.pmxcfs.mount.kernel import Kernel
from quorate.pmxcfs.mount.listings import Listings
from quorate.pmxcfs.mount.names import Names
from quorate.pmxcfs.mount.namespace import Namespace
from quorate.pmxcfs.mount.notices import Notices
from quorate.pmxcfs.mount.submitter import Submitter
from quorate.pmxcfs.mount.virtual import VirtualEntries
from quorate.pmxcfs.mount.write_back import WriteBack
from quorate.pmxcfs.tree.tree import Tree


class Mount(Operations):
    """The FUSE operation handlers. Used from the loop's thread only."""

    def __init__(
        self,
        tree: Tree,
        submitter: Submitter,
        virtual: VirtualEntries,
        *,
        gid: int,
        now: Callable[[], float],
        mono: Callable[[], float],
    ) -> None:
        self.space = Namespace(tree, submitter, virtual, gid)
        notices, handles = Notices(), Handles()
        self._answers = Answers(submitter, notices, mono)
        self._write_back = WriteBack(self.space, submitter, notices, handles, now=now, mono=mono)
        self._files = Files(self.space, submitter, self._answers, notices, handles, self._write_back)
        self._answers.unheard = self._files.unheard
        shared = (self.space, submitter, self._answers, notices, self._write_back, self._files)
        self._names = Names(*shared)
        self._attributes = Attributes(*shared)
        self._listings = Listings(self.space, self._answers, self._names)
        invalidation = Invalidation(self.space, notices, self._write_back)
        # The daemon's entry points, delegated to the components
        self.changed = invalidation.changed
        self.taken_over = invalidation.taken_over
        self.quorum_changed = invalidation.quorum_changed
        self.push_old = self._write_back.push_old
        self.push_all = self._write_back.push_all
        self.send_notices = self._answers.send_notices
        self.answer_interrupted = self._answers.answer_interrupted

    def attach(self, session: Kernel, call_soon: Callable[[Callable[[], None]], None] | None = None) -> None:
        """The mount is there; answers and notices go to ``session``.

        ``call_soon`` has a function called in the loop's thread, from any thread. Without it no answer waits
        for notices.
        """
        self._answers.attach(session, call_soon)

    @property
    def has_notices(self) -> bool:
        """Whether ``send_notices`` has anything to do."""
        return self._answers.has_notices

    @property
    def busy(self) -> bool:
        """Whether file changes are in flight."""
        return self._write_back.busy

    def interrupted(self, request: Request) -> Reply:
        return self._answers.interrupted(request)

    def rename(self, request: Request, body: RenameIn) -> Reply:
        return self._names.rename(request, body)

    def table(self) -> dict[int, Handler]:
        names, files, attributes, listings = self._names, self._files, self._attributes, self._listings
        return {
            **super().table(),
            Opcode.LOOKUP: names.lookup,
            Opcode.FORGET: names.forget,
            Opcode.BATCH_FORGET: names.batch_forget,
            Opcode.READLINK: names.readlink,
            Opcode.MKDIR: names.mkdir,
            Opcode.MKNOD: names.mknod,
            Opcode.UNLINK: names.unlink,
            Opcode.RMDIR: names.rmdir,
            Opcode.READDIR: listings.readdir,
            Opcode.READDIRPLUS: listings.readdirplus,
            Opcode.GETATTR: attributes.getattr,
            Opcode.SETATTR: attributes.setattr,
            Opcode.STATFS: attributes.statfs,
            Opcode.OPEN: files.open,
            Opcode.CREATE: files.create,
            Opcode.READ: files.read,
            Opcode.WRITE: files.write,
            Opcode.FLUSH: files.flush,
            Opcode.FSYNC: files.fsync,
            Opcode.RELEASE: files.release,
        }
