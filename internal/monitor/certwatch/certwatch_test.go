package certwatch

import (
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
)

type fakeCluster struct{ state *policy.State }

func (c fakeCluster) State() *policy.State   { return c.state }
func (fakeCluster) Updated() <-chan struct{} { return nil }

// TestWarningsForExpiringAndRefusedCertificates checks that the Watcher warns of a certificate that
// expires within 30 days, also after a restart, and of a recently refused one. A warning must end
// once the client uses only a renewed certificate. Untrusted certificates share one warning.
func TestWarningsForExpiringAndRefusedCertificates(t *testing.T) {
	const day = 24 * time.Hour
	// cert returns a certificate that expires in the given number of days. The fake clock starts on
	// 2000-01-01.
	cert := func(days time.Duration) auth.Certificate {
		return auth.Certificate{Identity: "detector/fnm", Serial: strconv.Itoa(int(days)), Expires: time.Now().Add(days * day)}
	}
	refuse := func(w *Watcher) { w.Refused(cert(-1), "192.0.2.7:4000", errors.New("expired")) }
	expiring := []Warning{{Identity: "detector/fnm", Text: "the certificate of detector/fnm expires 2000-02-01 00:00 UTC; renew it"}}
	// Accepted records a connection, and returns the function to call when it closes.
	for _, row := range []struct {
		name string
		do   func(w *Watcher)
		want []Warning
	}{
		{"31 days left", func(w *Watcher) { w.Accepted(cert(31))() }, nil},
		{"29 days left", func(w *Watcher) { w.Accepted(cert(31))(); time.Sleep(2 * day) }, expiring},
		{"renewed", func(w *Watcher) { w.Accepted(cert(31))(); time.Sleep(2 * day); w.Accepted(cert(90)) }, nil},
		{"renewed, but still connected", func(w *Watcher) { w.Accepted(cert(31)); time.Sleep(2 * day); w.Accepted(cert(90)) }, expiring},
		{"restarted", func(w *Watcher) {
			w.Accepted(cert(31))()
			w.save()
			time.Sleep(2 * day)
			w.used = New(w.path, w.cluster, w.log).used
		}, expiring},
		{"refused", refuse, []Warning{{
			Identity: "detector/fnm", Refused: true, Urgent: true,
			Text: "refused the certificate of detector/fnm from 192.0.2.7: it expired 1999-12-31 00:00 UTC; renew it",
		}}},
		{"refused, then renewed", func(w *Watcher) { refuse(w); w.Accepted(cert(90)) }, nil},
		{"refused yesterday", func(w *Watcher) { refuse(w); time.Sleep(day) }, nil},
		{"untrusted certificates", func(w *Watcher) {
			for i := range 100 {
				w.Refused(auth.Certificate{}, fmt.Sprintf("192.0.2.%d:1", i), errors.New("unknown"))
			}
		}, []Warning{{Refused: true, Text: "refused a certificate from 192.0.2.99: no trusted CA issued it for this cluster"}}},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				w := New(filepath.Join(t.TempDir(), "certificates.json"), fakeCluster{policy.NewState()}, slog.New(slog.DiscardHandler))
				row.do(w)
				if diff := cmp.Diff(row.want, w.Warnings()); diff != "" {
					t.Errorf("Warnings() (-want +got):\n%s", diff)
				}
			})
		})
	}
}
