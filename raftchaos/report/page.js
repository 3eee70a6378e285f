"use strict";
// A line through all plots at the moment that a person points at, or chooses with the arrow keys, and its values.
const data = JSON.parse(document.getElementById("data")?.textContent ?? "null");
if (data !== null) {
  const timeline = document.getElementById("timeline"), group = timeline.parentElement;
  const told = document.getElementById("moment");
  told.hidden = false; // without scripts there is nothing to point at
  const plots = [...timeline.querySelectorAll("svg.lane, svg.chart")];
  const count = data.series.requests.length;
  const lines = plots.map((plot) => {
    const line = document.createElementNS("http://www.w3.org/2000/svg", "line");
    line.setAttribute("class", "cursor");
    line.setAttribute("y2", "100%");
    line.setAttribute("visibility", "hidden");
    return plot.appendChild(line);
  });
  let place = Math.max(0, Math.round((data.zero - data.start) / data.step));

  const latency = (value) => (value === null ? "–" : value < 10 ? value.toFixed(1) : Math.round(value)) + " ms";
  const show = (wanted) => {
    place = Math.min(count - 1, Math.max(0, wanted));
    for (const line of lines) {
      const at = ((place + 0.5) / count) * 100 + "%";
      line.setAttribute("x1", at);
      line.setAttribute("x2", at);
      line.setAttribute("visibility", "visible");
    }
    const { requests, failed, p50, p95, p99, hung } = data.series;
    const clock = new Date(data.start + place * data.step).toISOString().slice(11, 19);
    const seen = requests[place] === null
      ? "nobody was there to see it"
      : hung.includes(place) ? "nobody was answered, though somebody waited"
      : `${requests[place]} requests, ${failed[place]} failed; response time p50 ${latency(p50[place])}, `
        + `p95 ${latency(p95[place])}, p99 ${latency(p99[place])}`;
    told.textContent = `${clock} UTC: ${seen}`;
  };
  group.addEventListener("pointermove", (event) => {
    const { left, width } = plots[0].getBoundingClientRect();
    if (event.clientX >= left && event.clientX <= left + width)
      show(Math.floor(((event.clientX - left) / width) * count));
  });
  group.addEventListener("keydown", (event) => {
    const steps = { ArrowLeft: -1, ArrowRight: 1, PageUp: -10, PageDown: 10, Home: -count, End: count };
    if (event.key in steps) {
      show(place + steps[event.key]);
      event.preventDefault();
    }
  });
}
