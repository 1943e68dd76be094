// The active alerts, as in `smrctl alerts`, and their delivery to each receiver.

import { testAlerts } from "../actions.js";
import { h } from "../dom.js";
import { delivery } from "../health.js";
import { matches, natural } from "../model.js";
import { ago, button, command, find, nameOf, nothing, pill, subjectLink, table } from "../parts.js";
import { prose } from "../prose.js";
import { may } from "../session.js";
import { lists, polled } from "../store.js";

const COLUMNS = [
  { title: "Alert", width: "minmax(0,1.3fr)" }, { title: "State", width: "10rem" }, { title: "Duration", width: "4.5rem" },
  { title: "Reason", width: "minmax(0,3fr)" }, { title: "Notified", width: "minmax(0,1.1fr)" },
];

/** @param {import("../address.js").Address} address @param {import("../app.js").Known} known */
export function alerts({ query }, known) {
  const { find: text = "" } = query;
  const receivers = polled("alerts")?.receivers;
  const all = [...lists.alerts.values()].sort((one, other) => natural(one.object, other.object));
  const found = all.filter((alert) => {
    const { kind, group, name } = alert.subject;
    return matches(text, alert.object, Object.values(nameOf(kind, group, name)).join("/"), alert.node, alert.standing.state, alert.reason);
  });
  return [
    h("h1", null, "Alerts"),
    known.uncertainty && h("p", { key: "uncertain", class: polled("alerts") ? "notice" : "dim" }, known.uncertainty),
    h("div", { class: "filters" }, find(text, "Search name, node, state, reason")),
    found.length > 0 ? table("Alerts", COLUMNS, found, (alert) => row(alert, receivers))
      : (all.length > 0 || !known.uncertainty) && nothing(all.length, "active alerts"),
    receivers && [
      h("div", { class: "title section" }, h("h2", null, "Receivers"), receivers.length > 0 && may("change") && h("div", { class: "buttons" }, button("Send test message", testAlerts))),
      receivers.length === 0 ? noReceivers() : table("Receivers", [
        { title: "Receiver", width: "minmax(0,1.3fr)" }, { title: "Type", width: "10rem" }, { title: "Delivery", width: "minmax(0,4.6fr)" },
      ], receivers, ({ name, type, error }) => ({
        key: name,
        cells: [h("span", { class: "name" }, name), type, error ? [pill("bad", "failing"), " ", prose(error), "; retrying"] : h("span", { class: "dim" }, "no errors")],
      })),
    ],
  ];
}

/** @param {import("../health.js").Alert} alert @param {Api.AlertReceiver[] | null | undefined} receivers */
function row(alert, receivers) {
  const { subject, standing: { level, state } } = alert;
  const notified = (/** @type {Api.AlertReceiver} */ receiver) => {
    const { level, state } = delivery(alert, receiver);
    return h("div", { key: receiver.name, class: "notified" }, pill(level, state), ` ${receiver.name}`);
  };
  return {
    key: alert.object,
    level,
    cells: [
      [subjectLink(subject), alert.node && subject.kind !== "nodes" && h("div", { class: "dim" }, `on ${alert.node}`)],
      pill(level, state),
      ago(alert.since),
      // The route's own page shows more than the suggested command.
      alert.recovering ? prose(`its cause has ended; it was \`${alert.state}\``)
        : [prose(alert.reason), subject.kind !== "routes" && command(alert.help)],
      receivers?.length === 0 ? h("span", { class: "dim" }, "no receivers") : receivers?.map(notified),
    ],
  };
}

const noReceivers = () => h("div", { class: "first" },
  h("p", null, pill("warn", "no receivers"), " No notifications are sent. To add a receiver, run:"),
  command("smrctl alerts add NAME URL"));
