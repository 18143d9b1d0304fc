// Keeps the keyboard's place when an update moves, disables or removes the focused element.
const FOCUSABLE = "a[href], button:enabled, input, [tabindex]";

// Returns the focused element and its ancestors, innermost first.
export function focusTrail() {
  const trail = [];
  for (let node = document.activeElement; node?.closest("main"); node = node.parentElement) trail.push(node);
  return trail;
}

export function restoreFocus(trail) {
  if (document.activeElement.closest("main, header, dialog[open]") && !document.activeElement.disabled) return;
  for (const node of trail.filter((one) => one.isConnected)) {
    const target = node.matches(FOCUSABLE) ? node : node.querySelector(FOCUSABLE);
    if (target) return target.focus({ preventScroll: true });
  }
}
