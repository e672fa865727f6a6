package mail

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	netmail "net/mail"
	"strings"

	"github.com/wneessen/go-mail"
)

// maxLine is how many characters OneLine keeps: enough for any sentence of ours, but not for a name of any length.
const maxLine = 600

// Message is a plain text mail to one address.
type Message struct {
	Text
	To         string
	ID         string // Message-ID, without angle brackets
	References string // header (RFC 5322 section 3.6.4); empty: it is in no thread
}

// OneLine returns a text without line breaks and control characters, and shortens a very long one.
func OneLine(text string) string { return clean(text, maxLine) }

// ThreadReference returns a message identifier for a name. Mail programs show all mails that refer to it as one thread, although
// no mail has it as its own. So any node can continue a thread without knowing its earlier mails.
func ThreadReference(name, domain string) string {
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("<thread.%x@%s>", sum[:16], domain)
}

// Domain returns the domain of the sender, which ends message identifiers.
func (c *Config) Domain() string {
	from, err := netmail.ParseAddress(c.From)
	if err != nil { // no mail is configured
		return ""
	}
	return from.Address[strings.LastIndex(from.Address, "@")+1:]
}

// Send hands one message to the mail server, over a connection of its own.
func (c *Config) Send(ctx context.Context, m Message) error {
	msg, err := c.encode(m)
	if err != nil {
		return err
	}
	server, hangUp, err := New(*c, Deps{}).dial(ctx)
	if err != nil {
		return err
	}
	defer hangUp()
	if err := server.Send(msg); err != nil && !msg.IsDelivered() {
		return fmt.Errorf("the mail server did not accept the mail: %s", why(err))
	}
	return nil
}

func (c *Config) encode(m Message) (*mail.Msg, error) {
	msg := mail.NewMsg(mail.WithNoDefaultUserAgent())
	err := errors.Join(msg.From(c.From), msg.To(m.To))
	if c.ReplyTo != "" {
		err = errors.Join(err, msg.ReplyTo(c.ReplyTo))
	}
	if err != nil {
		return nil, fmt.Errorf("cannot write to this address: %w", err)
	}
	msg.SetMessageIDWithValue(m.ID)
	if ancestors := strings.Fields(m.References); len(ancestors) > 0 {
		msg.SetGenHeader("References", m.References)
		msg.SetGenHeader("In-Reply-To", ancestors[len(ancestors)-1])
	}
	msg.SetDate()
	msg.SetGenHeader("Auto-Submitted", "auto-generated") // RFC 3834: no automatic answers
	msg.Subject(m.Subject)
	msg.SetBodyString(mail.TypeTextPlain, m.Body)
	return msg, nil
}
