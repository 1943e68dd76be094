// Inlined in the page, before the modules. Browsers abort downloads when a network interface appears or disappears, which
// happens for every container. A missing module would leave the page empty, so it is reloaded.

addEventListener("error", ({ target }) => {
  if (!(target instanceof HTMLScriptElement)) return;
  const tries = Number(sessionStorage.getItem("smr.tries")) + 1;
  sessionStorage.setItem("smr.tries", String(tries % 20));
  const pause = 100 * Math.min(tries, 10);
  if (tries < 20) setTimeout(() => location.reload(), pause);
  else document.body.textContent = "The browser cannot load all files of this page. Is something between it and the dashboard? Load the page again to try once more.";
}, true);
