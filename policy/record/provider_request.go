package record

import (
	"slices"
	"strings"
	"time"
)

const (
	// MaxProviderRequests is the number of requests that are kept for each upstream.
	MaxProviderRequests = 50
	// ProviderRequestRetry is how long the leader tries to deliver a request. After that, its filters
	// are outdated, and a person will have called the provider.
	ProviderRequestRetry = 15 * time.Minute

	// SubjectPrefix begins the first line of a request's text.
	SubjectPrefix = "Subject: "
	// FilterIndent precedes each filter in a request's text, where it has a line of its own.
	FilterIndent = "  "
)

// ProviderRequest is a message that a person has sent to the provider of a transit circuit. It asks
// the provider to apply filters, or to remove them.
type ProviderRequest struct {
	Upstream  string    `level:"9"`
	Number    uint32    `level:"9"` // counts the upstream's requests, starting at 1
	RequestID string    `level:"9"` // of the write that queued it
	By        Principal `level:"9"`
	Queued    time.Time `level:"9"`
	// Remove is true if the provider is asked to remove the filters of all earlier requests.
	Remove bool `level:"9"`
	// Text is the message, whose first line is the subject.
	Text       string             `level:"9"`
	Deliveries []ProviderDelivery `level:"9"`
}

// ProviderDelivery is the progress of a ProviderRequest toward one recipient.
type ProviderDelivery struct {
	// To is a mail address or, for a webhook, the name of the secret that holds its URL.
	To      string `level:"9"`
	Webhook bool   `level:"9"`
	// Accepted is when the mail server or the webhook accepted the request, or zero.
	Accepted time.Time `level:"9"`
	// Problem says why the request has not been accepted, as of the time in the field Failed. It is
	// empty until an attempt fails.
	Problem string    `level:"9"`
	Failed  time.Time `level:"9"`
	// Abandoned is true if there will be no further attempt.
	Abandoned bool `level:"9"`
}

// IsPending reports whether the leader still has to deliver the request.
func (d ProviderDelivery) IsPending() bool { return !d.IsAccepted() && !d.Abandoned }

// IsAccepted reports whether the mail server or the webhook has accepted the request.
func (d ProviderDelivery) IsAccepted() bool { return !d.Accepted.IsZero() }

// Recipient names the recipient for people.
func (d ProviderDelivery) Recipient() string {
	if d.Webhook {
		return "webhook " + d.To
	}
	return d.To
}

// IsDelivered reports whether at least one recipient's server has accepted the request.
func (r *ProviderRequest) IsDelivered() bool {
	return slices.ContainsFunc(r.Deliveries, ProviderDelivery.IsAccepted)
}

// SubjectAndBody splits the text into the subject and the rest of the message.
func (r *ProviderRequest) SubjectAndBody() (subject, body string) {
	subject, body, _ = strings.Cut(r.Text, "\n")
	return strings.TrimPrefix(subject, SubjectPrefix), strings.TrimLeft(body, "\n")
}

// Filters returns the filters in the text. They are not stored separately, so that they cannot
// differ from what the sender has read.
func (r *ProviderRequest) Filters() []string {
	var out []string
	for line := range strings.Lines(r.Text) {
		if strings.HasPrefix(line, FilterIndent+"dst ") {
			out = append(out, strings.TrimSpace(line))
		}
	}
	return out
}
