package integration_test

import (
	"errors"
	"io"
	"mime/quotedprintable"
	"net/mail"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/integration/routers"
)

// startMailServer starts an SMTP server, and returns the directory in which it stores received
// messages.
func startMailServer(t *testing.T, l *routers.Lab, address string, flags ...string) string {
	t.Helper()
	const python = "/usr/bin/python3" // Debian's, even if another comes first in PATH
	if exec.CommandContext(t.Context(), python, "-c", "import aiosmtpd").Run() != nil {
		routers.Missing(t, "the Debian package python3-aiosmtpd")
	}
	dir := filepath.Join(l.Dir(), "mail")
	argv := []string{python, "-m", "aiosmtpd", "-n", "-l", address, "-c", "aiosmtpd.handlers.Mailbox", dir}
	if _, err := l.Start("smtp", append(argv, flags...)...); err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir, "new")
}

// receivedMail is a delivered email with its recipient, its Message-ID and the IDs of the
// mitigations that it refers to.
type receivedMail struct {
	to, id string
	about  []string
	text   string // subject, references and body
}

// readMail parses the messages that a mail server stored in dir.
func readMail(t *testing.T, dir string) []receivedMail {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	reference := regexp.MustCompile(`reference: +(M\d+)`)
	var out []receivedMail
	for _, e := range entries {
		f, err := os.Open(filepath.Join(dir, e.Name()))
		if err != nil {
			t.Fatal(err)
		}
		m, err := mail.ReadMessage(f)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(quotedprintable.NewReader(m.Body))
		if err := errors.Join(err, f.Close()); err != nil {
			t.Fatal(err)
		}
		l := receivedMail{to: strings.Trim(m.Header.Get("To"), "<>"), id: m.Header.Get("Message-ID")}
		l.text = m.Header.Get("Subject") + "\n" + m.Header.Get("References") + "\n" + string(body)
		for _, found := range reference.FindAllStringSubmatch(string(body), -1) {
			l.about = append(l.about, found[1])
		}
		out = append(out, l)
	}
	return out
}
