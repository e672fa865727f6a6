package mail

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	netmail "net/mail"
	"strings"

	"github.com/wneessen/go-mail"
)

// maxLine is the number of characters that OneLine keeps. It is enough for tidegate's own
// sentences, but limits text that contains a very long name.
const maxLine = 600

// Message is a plain-text email to one address.
type Message struct {
	Text
	To string
	ID string // Message-ID, without angle brackets
	// References is the header of that name (RFC 5322, section 3.6.4). It is empty if the email
	// belongs to no thread.
	References string
	// ReplyTo replaces the configured address for replies, unless it is empty.
	ReplyTo string
	// FromPerson is true if a person sends the email. It is then not marked as automatic, because
	// ticket systems set such emails aside.
	FromPerson bool
}

// OneLine returns text without line breaks and control characters, truncated if it is very long.
func OneLine(text string) string { return cleanLine(text, maxLine) }

// ThreadReference returns a Message-ID that is derived from name. Mail clients show all emails that
// reference this ID as one thread, although no email has the ID itself. Any node can therefore
// continue a thread without knowing its earlier emails.
func ThreadReference(name, domain string) string {
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("<thread.%x@%s>", sum[:16], domain)
}

// Domain returns the domain of the sender's address, which is the domain part of Message-IDs. It
// returns "" if c.From is not a valid address.
func (c *Config) Domain() string {
	from, err := netmail.ParseAddress(c.From)
	if err != nil { // Email is not configured.
		return ""
	}
	return from.Address[strings.LastIndex(from.Address, "@")+1:]
}

// Send submits one message to the mail server over a new connection.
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
		return fmt.Errorf("the mail server did not accept the mail: %s", smtpErrorText(err))
	}
	return nil
}

func (c *Config) encode(m Message) (*mail.Msg, error) {
	msg := mail.NewMsg(mail.WithNoDefaultUserAgent())
	err := errors.Join(msg.From(c.From), msg.To(m.To))
	if replyTo := cmp.Or(m.ReplyTo, c.ReplyTo); replyTo != "" {
		err = errors.Join(err, msg.ReplyTo(replyTo))
	}
	if err != nil {
		return nil, fmt.Errorf("invalid sender, recipient or reply-to address: %w", err)
	}
	msg.SetMessageIDWithValue(m.ID)
	if ancestors := strings.Fields(m.References); len(ancestors) > 0 {
		msg.SetGenHeader("References", m.References)
		msg.SetGenHeader("In-Reply-To", ancestors[len(ancestors)-1])
	}
	msg.SetDate()
	if !m.FromPerson {
		// This header suppresses automatic replies (RFC 3834).
		msg.SetGenHeader("Auto-Submitted", "auto-generated")
	}
	msg.Subject(m.Subject)
	msg.SetBodyString(mail.TypeTextPlain, m.Body)
	return msg, nil
}
