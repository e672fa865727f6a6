package replay

import (
	"context"
	"log/slog"
	"strings"
	"sync"

	"github.com/tidegate/tidegate/internal/detect"
	"github.com/tidegate/tidegate/internal/lib/format"
)

// addBlindSpotNotes adds notes about input that was skipped and about attacks that detection may
// have missed, so that an empty result is not mistaken for a quiet network.
func (p *player) addBlindSpotNotes() {
	note := p.result.Note
	if p.badDatagrams > 0 {
		note("%s could not be fully decoded; the first one was received %v", format.Plural(p.badDatagrams, "datagram"), p.firstDecodeError)
	}
	if sets := p.pipeline.Decoder.Counts.WithoutTemplate; sets > 0 {
		note("%d flow sets were skipped, because their template did not arrive in time", sets)
	}
	if n := p.pipeline.Decoder.Counts.TooMany; n > 0 {
		note("%d datagrams or records were skipped, because there are too many exporters", n)
	}
	if p.lateRecords > 0 {
		note("%d records were skipped, because they are out of order by more than %s; sort a capture with reordercap", p.lateRecords, maxLateness)
	}
	if n := len(p.list.harmless); n > 0 {
		note("%s not listed: use -o json to see them", format.Plural(n, "harmless surge"))
	}
	if p.list.overflow {
		note("only the first %d attacks are listed; replay a shorter period", maxAttacks)
	}
	if p.result.PageCount > maxPages {
		note("only the first %d pages are listed; all are counted", maxPages)
	}
	if p.harmCheckFailure != "" {
		note("pages may be missing, because some harm checks failed: %s", p.harmCheckFailure)
	}
	for u := range p.pipeline.Cluster.State().Upstreams() {
		note("flows do not show the load of the transit circuit from %s, so a flood that fills only that circuit may be missing", u.Name)
	}
	status := p.pipeline.Detector.Status()
	for _, e := range status.Exporters {
		p.noteExporter(e)
	}
	states := map[detect.MonitoringState]int{}
	for _, customer := range status.Customers {
		states[customer.State]++
	}
	if n := states[detect.Unseen]; n > 0 {
		note("%d of %d customers had no flows at the end", n, len(status.Customers))
	}
	if n := states[detect.Learning]; n > 0 {
		note("%d of %d customers still had incomplete baselines at the end; replay a longer period", n, len(status.Customers))
	}
}

// noteExporter adds notes about an exporter's ignored flows, and about fields and timestamps that
// its records lack.
func (p *player) noteExporter(e detect.ExporterStatus) {
	// Missing timestamps are reported if more than one in untimedShare records lacks them. A few
	// are normal, because some flows start and end in the same millisecond.
	const untimedShare = 1000
	note := p.result.Note
	if e.Ignored > 0 {
		note("%d flows of exporter %s were ignored (%s): %s", e.Ignored, e.Address, e.IgnoredReason, e.Advice)
	}
	decoded := p.pipeline.Decoder.Status(e.Address)
	if decoded.Missing != 0 {
		note("the flows of exporter %s lack %s, so some floods get a wider rule or none: export and store these fields", e.Address, decoded.Missing)
	}
	if decoded.Untimed > decoded.Flows/untimedShare {
		note("%d records of exporter %s have no usable start and end times, so a flood of few flows appears up to two active timeouts later, or not at all",
			decoded.Untimed, e.Address)
	}
}

// noteHandler is a slog.Handler that turns the warnings that a collector would log into notes. It
// records each message once per exporter or customer.
type noteHandler struct {
	mu   sync.Mutex // guards note and seen
	note Note
	seen map[string]bool
}

func (*noteHandler) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelWarn }

func (h *noteHandler) Handle(_ context.Context, r slog.Record) error {
	var details []string
	subject := r.Message
	for a := range r.Attrs {
		switch a.Key {
		case "attack", "advice": // the result already lists attacks and ignored flows
			return nil
		case "exporter", "customer":
			subject += a.String()
		}
		details = append(details, a.Key+": "+a.Value.String())
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.seen[subject] || len(h.seen) > maxNotes {
		return nil
	}
	h.seen[subject] = true
	h.note("%s", strings.Join(append([]string{r.Message}, details...), "; "))
	return nil
}

func (h *noteHandler) WithAttrs([]slog.Attr) slog.Handler { return h }

func (h *noteHandler) WithGroup(string) slog.Handler { return h }
