// Enter in a field of a rule only previews it, because the form's first button is Preview. The
// reason is typed below the preview, so there Enter presses the button that follows it. Browsers
// submit a form on keypress, so that is the event to cancel.
document.addEventListener("keypress", event => {
  if (event.key === "Enter" && event.target.matches("#go #reason")) {
    event.preventDefault();
    document.getElementById("apply").click();
  }
});

// A preview replaces the messages beside the fields, but never the fields themselves.
document.addEventListener("htmx:after:swap", () => {
  for (const message of document.querySelectorAll("#fields :is(input, select) + .error")) {
    message.previousElementSibling.ariaInvalid = message.textContent ? "true" : null;
  }
});

// A Copy button needs this script, so it is hidden without it. If the browser denies access to the
// clipboard, the text is selected instead.
for (const button of document.querySelectorAll("button[data-copy]")) {
  const source = document.getElementById(button.dataset.copy);
  button.hidden = false;
  button.ariaLive = "polite";
  button.addEventListener("click", async () => {
    try {
      await navigator.clipboard.writeText(source.textContent);
      button.textContent = "✓ Copied";
    } catch {
      getSelection().selectAllChildren(source);
      button.textContent = "Copy the selected text yourself";
    }
  });
}
