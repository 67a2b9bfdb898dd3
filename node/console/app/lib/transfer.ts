//! Hands a text or a file to the user without showing it.

/** `text` may still be on its way: Safari lets a page write to the clipboard only in the click itself. */
export async function copy(text: Promise<string>): Promise<void> {
  if (isSecureContext && "ClipboardItem" in window) {
    const blob = text.then((value) => new Blob([value], { type: "text/plain" }));
    const written = navigator.clipboard.write([new ClipboardItem({ "text/plain": blob })]).then(
      () => true,
      () => false,
    );
    await blob;
    if (await written) return;
  }
  // Pages that come over plain HTTP have only this way.
  const value = await text;
  const put = (event: ClipboardEvent) => {
    event.clipboardData?.setData("text/plain", value);
    event.preventDefault();
  };
  document.addEventListener("copy", put);
  const isCopied = document.execCommand("copy");
  document.removeEventListener("copy", put);
  if (!isCopied) throw new Error("The browser does not allow copying. Show the value and select it.");
}

export function download(name: string, content: Blob): void {
  const href = URL.createObjectURL(content);
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
