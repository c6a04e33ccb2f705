"""``/nodes/{node}/storage/{storage}/download-url``: images and container templates from a web server."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from quorate.api.operations.nodes.storage_upload import OPERATIONS as UPLOAD
from quorate.node.host import Host
from quorate.schema import VERIFICATION_FAILED, And, ApiError, Boolean, Check, Context, Operation, Or, String
from quorate.storage.download import download
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages
from quorate.storage.upload import ENDINGS, clean_name
from quorate.tasks import start_worker


def _download(
    ctx: Context,
    node: str,
    storage: str,
    url: str,
    content: str,
    filename: str,
    checksum: str | None = None,
    checksum_algorithm: str | None = None,
    verify_certificates: bool = True,
) -> str:
    name = clean_name(filename)
    if ENDINGS[content].fullmatch(name) is None:
        raise ApiError(400, VERIFICATION_FAILED, {"filename": "wrong file extension"})
    try:
        directory = Storages(Host(settings=ctx.settings, node=ctx.node)).directory(storage, content)
    except StorageError as err:
        raise ApiError(500, str(err)) from err
    target = directory / name

    def say(text: str) -> None:
        print(text, flush=True)

    def work(_upid: object) -> None:
        if target.exists():
            raise StorageError(f"'{target}' already exists: remove it first, or choose another name")
        say(f"downloading {url} to {target}")
        received = download(url, directory, say, algorithm=checksum_algorithm, verify=verify_certificates)
        received.put(target, checksum)
        say(f"download of '{url}' to '{target}' finished")

    return str(start_worker("download", name, ctx.user, work, ctx.settings))


_UPLOAD: Final = UPLOAD[0].parameters

OPERATIONS: Final = [
    Operation(
        method="POST",
        path="/nodes/{node}/storage/{storage}/download-url",
        name="download_url",
        description="Download an ISO image, a container template or a disk image from a web server.",
        handler=_download,
        parameters={
            **_UPLOAD,
            "url": String(description="Address of the file.", pattern=r"https?://\S+", max_length=2048),
            "filename": replace(_UPLOAD["filename"], description="Name that the file gets."),
            "verify-certificates": Boolean(
                description="Check the server's certificate.", default=True, optional=True
            ),
        },
        returns=String(description="Task ID."),
        # The node may reach servers that the caller cannot
        permission=And(
            Check("/storage/{storage}", ("Datastore.AllocateTemplate",)),
            Or(
                Check("/", ("Sys.Audit", "Sys.Modify"), every=True),
                Check("/nodes/{node}", ("Sys.AccessNetwork",)),
            ),
        ),
        protected=True,
        proxyto_node=True,
    )
]
