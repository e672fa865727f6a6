package audit_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidegate/tidegate/controller/audit"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy"
)

// polled is an audit.Source that never signals updates, so the Writer must poll it.
type polled struct{ atomic.Pointer[policy.State] }

func (p *polled) State() *policy.State     { return p.Load() }
func (p *polled) Updated() <-chan struct{} { return nil }

// TestWriterKeepsRecordsWhileOpeningFile checks that the Writer writes all records even if more
// arrive than the State retains while it opens its file.
func TestWriterKeepsRecordsWhileOpeningFile(t *testing.T) {
	const bursts, each = 4, 8000
	faketime.Test(t, func(t *testing.T) {
		var source polled
		source.Store(policy.NewState())
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		// The Writer calls Now when it writes the first line of a file, so a slow Now simulates a
		// slow open.
		slow := sync.OnceValue(func() time.Time {
			defer stop()
			for range bursts {
				source.Store(appendRecords(t, source.Load(), each))
				<-time.After(time.Second)
			}
			return epoch()
		})
		dir := t.TempDir()
		deps := audit.Deps{Source: &source, Refusals: audit.NewRefusals(epoch), Logger: slog.New(slog.DiscardHandler), Now: slow}
		if err := audit.NewWriter(audit.Config{Dir: dir}, deps).Run(ctx); err != nil {
			t.Fatal(err)
		}
		text, err := os.ReadFile(filepath.Join(dir, "audit-000001.jsonl"))
		if err != nil {
			t.Fatal(err)
		}
		if r := verify(t, text); !r.OK() || r.Records != bursts*each {
			t.Errorf("the file has %d records with gaps %v (OK = %t), want %d records and OK", r.Records, r.Gaps, r.OK(), bursts*each)
		}
	})
}
