// Inlined in the page, before the modules. Browsers abort downloads when a network interface appears or disappears, which
// happens for every container. A missing module would leave the page empty, so the page is reloaded.

addEventListener("error", ({ target }) => {
  if (!(target instanceof HTMLScriptElement)) return;
  const tries = Number(sessionStorage.getItem("smr.tries")) + 1;
  sessionStorage.setItem("smr.tries", String(tries % 20));
  const pause = 100 * Math.min(tries, 10);
  if (tries < 20) setTimeout(() => location.reload(), pause);
  else document.body.textContent = "Some dashboard files failed to load. Check your connection and any proxy, then reload the page.";
}, true);
