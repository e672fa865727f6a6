package inventory

import (
	"fmt"
	"slices"
	"strings"
)

// TakesRequests reports whether tidegate can send the provider a request for filters.
func (d *Upstream) TakesRequests() bool { return len(d.RequestTo) > 0 || d.RequestWebhook != "" }

// validateProviderContact checks the fields that requests to the provider use.
func (c *documentValidator) validateProviderContact(d *Upstream) {
	c.validateText("circuit_id", d.CircuitID)
	c.validateText("reply_to", d.ReplyTo)
	c.validateListLength("request_to", len(d.RequestTo), MaxMailTo)
	for i, address := range d.RequestTo[:min(len(d.RequestTo), MaxMailTo)] {
		field := indexedField("request_to", i)
		switch {
		case isURL(address): // The message must not repeat a URL, which may be a secret.
			c.addViolation(field, "this is a URL, not a mail address", webhookFix)
		case !isEmailAddress(address):
			c.addViolation(field, fmt.Sprintf("%q is not a mail address", Clip(address)),
				"write an address such as noc@provider.example; a telephone number belongs in note")
		case slices.Index(d.RequestTo, address) < i:
			c.addViolation(field, fmt.Sprintf("%q is listed twice", Clip(address)), "remove the duplicate")
		default:
			c.validateContact(field, address)
		}
	}
	if d.RequestWebhook != "" && !IsName(d.RequestWebhook) {
		c.addViolation("request_webhook", "this is not the name of a secret, and all staff can read a document", webhookFix)
	}
}

const webhookFix = "save the URL in a file, list that under secrets in each node's config file, and write the secret's name in request_webhook"

func isURL(s string) bool { return strings.Contains(s, "://") }
