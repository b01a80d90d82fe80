/* Highlights a unit's bars, table row and edges while the pointer is on it. */

/** @param {Element} section @param {string | null} unit @param {boolean} on @returns {void} */
function highlight(section, unit, on) {
  const related = `[data-unit="${unit}"], [data-from="${unit}"], [data-to="${unit}"]`;
  for (const one of section.querySelectorAll(related)) one.classList.toggle("marked", on);
}

for (const section of document.querySelectorAll("section")) {
  for (const one of section.querySelectorAll("[data-unit]")) {
    const unit = one.getAttribute("data-unit");
    one.addEventListener("mouseenter", () => highlight(section, unit, true));
    one.addEventListener("mouseleave", () => highlight(section, unit, false));
  }
}
