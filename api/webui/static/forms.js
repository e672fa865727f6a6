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
