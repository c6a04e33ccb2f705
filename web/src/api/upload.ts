/* Sends a file to a storage. Uses XMLHttpRequest, because fetch does not report the progress of a request's body. */

import type { paths } from "../../generated/schema";
import { ApiFailure, failureOf } from "./failure";
import type { ParametersOf } from "./operations";
import { current, expire } from "./session";
import { encode, fill } from "./transport";

const PATH = "/nodes/{node}/storage/{storage}/upload";
/** Longer than a node waits for a storage or another node, so that its own error arrives first. */
const SILENCE_MS = 150_000;
const BROKEN = "The connection broke during the upload. Check the network and the free space of the storage, and try again.";

type Form = NonNullable<paths[typeof PATH]["post"]["requestBody"]>["content"]["multipart/form-data"];
export type UploadParameters = ParametersOf<"POST", typeof PATH> & Form;

/** Return the ID of the task that verifies and names the file. Rejects with an ApiFailure, also after an abort. */
export function upload(parameters: UploadParameters, file: Blob, onProgress: (fraction: number) => void, signal: AbortSignal): Promise<string> {
  const { filename, ...others } = parameters;
  const [path, fields] = fill(PATH, others);
  const form = new FormData();
  for (const [key, value] of encode(fields)) form.append(key, value);
  form.append("filename", file, filename); // the server needs all other fields first
  return new Promise((resolve, reject) => {
    signal.throwIfAborted();
    const request = new XMLHttpRequest();
    let timer: ReturnType<typeof setTimeout> | undefined;
    const abort = (why: string): void => {
      reject(new ApiFailure(0, why));
      request.abort();
    };
    const restartTimer = (): void => {
      clearTimeout(timer);
      timer = setTimeout(() => abort(`The node did not respond for ${SILENCE_MS / 1000} s.`), SILENCE_MS);
    };
    signal.addEventListener("abort", () => abort("The upload was cancelled."));
    request.upload.onprogress = ({ loaded, total }) => {
      restartTimer();
      onProgress(total > 0 ? loaded / total : 0);
    };
    request.onloadend = () => {
      clearTimeout(timer);
      if (request.status === 401) expire();
      if (request.status === 0) return reject(new ApiFailure(0, BROKEN));
      if (request.status !== 200) return reject(failureOf(request.status, request.statusText, request.responseText));
      try {
        resolve((JSON.parse(request.responseText) as { data: string }).data);
      } catch {
        reject(new ApiFailure(200, "The answer is not JSON."));
      }
    };
    request.open("POST", `/api2/json${path}`);
    request.setRequestHeader("CSRFPreventionToken", current()?.csrf ?? "");
    restartTimer();
    request.send(form);
  });
}
