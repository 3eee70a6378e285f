"use strict";
// Draw a cursor through all plots at the time selected with the pointer or the keys, and show the values at that time.
const data = JSON.parse(document.getElementById("data")?.textContent ?? "null");
if (data !== null) {
  const timeline = document.getElementById("timeline"), group = timeline.parentElement;
  const readout = document.getElementById("moment");
  readout.hidden = false; // The instructions apply only if scripts are enabled.
  const plots = [...timeline.querySelectorAll("svg.lane, svg.chart")];
  const count = data.series.requests.length;
  const lines = plots.map((plot) => {
    const line = document.createElementNS("http://www.w3.org/2000/svg", "line");
    line.setAttribute("class", "cursor");
    line.setAttribute("y2", "100%");
    line.setAttribute("visibility", "hidden");
    return plot.appendChild(line);
  });
  let index = Math.max(0, Math.round((data.zero - data.start) / data.step));

  const latency = (value) => (value === null ? "–" : value < 10 ? value.toFixed(1) : Math.round(value)) + " ms";
  const show = (requestedIndex) => {
    index = Math.min(count - 1, Math.max(0, requestedIndex));
    for (const line of lines) {
      const position = ((index + 0.5) / count) * 100 + "%";
      line.setAttribute("x1", position);
      line.setAttribute("x2", position);
      line.setAttribute("visibility", "visible");
    }
    const { requests, failed, p50, p95, p99, stalled } = data.series;
    const clock = new Date(data.start + index * data.step).toISOString().slice(11, 19);
    const description = requests[index] === null
      ? "nothing was measured"
      : stalled.includes(index) ? "requests were waiting, but none got a response"
      : `${requests[index]} requests, ${failed[index]} failed; response time p50 ${latency(p50[index])}, `
        + `p95 ${latency(p95[index])}, p99 ${latency(p99[index])}`;
    readout.textContent = `${clock} UTC: ${description}`;
  };
  group.addEventListener("pointermove", (event) => {
    const { left, width } = plots[0].getBoundingClientRect();
    if (event.clientX >= left && event.clientX <= left + width)
      show(Math.floor(((event.clientX - left) / width) * count));
  });
  group.addEventListener("keydown", (event) => {
    const steps = { ArrowLeft: -1, ArrowRight: 1, PageUp: -10, PageDown: 10, Home: -count, End: count };
    if (event.key in steps) {
      show(index + steps[event.key]);
      event.preventDefault();
    }
  });
}
