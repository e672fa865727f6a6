package replay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/tidegate/tidegate/internal/detect"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/kafka"
)

const (
	// maxSimulatedGap is how much of a gap in the flows is simulated second by second. The rest of
	// the gap is skipped.
	maxSimulatedGap = 10 * time.Minute
	// maxLateness is how far a record may lag behind the simulated clock and still be processed. A
	// collector that reads Kafka has the same limit.
	maxLateness = kafka.MaxLag
	// maxNotes limits the number of notes in a Result.
	maxNotes = 1000
)

// ErrNoFlows is returned by Run if the input has no flows in the selected period.
var ErrNoFlows = errors.New("the input has no flows to replay")

// Options configures a replay: the pipeline, the period and progress reporting.
type Options struct {
	Config
	Since, Until time.Time // zero means unbounded
	// Progress is called for every simulated second. It may be nil.
	Progress func(result *Result, done float64)
}

// Result holds the attacks, pages and notes that a replay produced.
type Result struct {
	From  time.Time `json:"from"`
	To    time.Time `json:"to"`
	Flows uint64    `json:"flows"`
	// Duplicates is the number of flows whose traffic other flows already account for.
	Duplicates uint64    `json:"duplicates"`
	Attacks    []*Attack `json:"attacks"`
	// Harmless lists traffic surges that may be legitimate and are small relative to the line's
	// capacity.
	Harmless []*Attack `json:"harmless,omitempty"`
	// Notes describes skipped input and the blind spots of detection.
	Notes []string `json:"notes"`
	Paging
	// Probes is always false, because recordings contain no probe responses.
	Probes bool `json:"probes"`

	// Detector is the replay's detector, which holds the baselines learned by the end.
	Detector *detect.Detector `json:"-"`
}

// Note appends a formatted note to r.Notes. After maxNotes notes, it appends one line about the
// omission and drops the rest.
func (r *Result) Note(format string, args ...any) {
	switch {
	case len(r.Notes) < maxNotes:
		r.Notes = append(r.Notes, fmt.Sprintf(format, args...))
	case len(r.Notes) == maxNotes:
		r.Notes = append(r.Notes, "further notes were omitted")
	}
}

// player feeds events to a Pipeline and advances the simulated clock.
type player struct {
	Options
	result   *Result
	input    *merger
	pipeline *Pipeline
	list     attackList
	nextTick time.Time

	lateRecords, badDatagrams int
	firstDecodeError          error
	harmCheckFailure          string // first reason why the harm check failed
}

// Run replays the sources and stores the outcome in result. If ctx is cancelled, result holds the
// findings up to that point.
func Run(ctx context.Context, options Options, sources []Source, result *Result) error {
	p := &player{Options: options, result: result, input: newMerger(sources)}
	defer p.input.close()
	err := p.playEvents(ctx)
	if p.nextTick.IsZero() {
		return cmp.Or(err, ErrNoFlows)
	}
	if err == nil {
		err = p.simulateSecond(ctx)
	}
	p.addBlindSpotNotes()
	if err == nil && result.Flows == 0 {
		return ErrNoFlows
	}
	return err
}

func (p *player) playEvents(ctx context.Context) error {
	for {
		e := p.input.next(ctx, p.result.Note)
		switch {
		case e == nil:
			return ctx.Err()
		case e.At.Before(p.Since):
			if err := p.loadTemplates(e); err != nil {
				return err
			}
			continue
		case !p.Until.IsZero() && !e.At.Before(p.Until):
			return nil
		}
		if err := p.simulateUntil(ctx, e.At); err != nil {
			return err
		}
		p.processEvent(e)
	}
}

// simulateUntil simulates each second up to the given time, but skips the part of a gap that
// exceeds maxSimulatedGap. The first call starts the replay.
func (p *player) simulateUntil(ctx context.Context, to time.Time) error {
	if p.nextTick.IsZero() {
		return p.startReplay(to.UTC())
	}
	if pause := to.Sub(p.result.To); pause > maxSimulatedGap {
		p.result.Note("there are no flows for %s after %s", pause.Round(time.Second), p.result.To.Format(time.RFC3339))
	}
	for !to.Before(p.nextTick) {
		if p.nextTick.Sub(p.result.To) > maxSimulatedGap {
			p.nextTick = to.UTC().Truncate(time.Second)
		}
		if err := p.simulateSecond(ctx); err != nil {
			return err
		}
	}
	return nil
}

// ensurePipeline creates the pipeline with its clock at start, unless it already exists.
func (p *player) ensurePipeline(start time.Time) (err error) {
	if p.pipeline == nil {
		cfg := p.Config
		cfg.Judged = p.list.recordVerdict
		cfg.Measure = true
		cfg.Recorded = true
		p.pipeline, err = NewPipeline(cfg, start, slog.New(&noteHandler{note: p.result.Note, seen: map[string]bool{}}))
	}
	return err
}

// loadTemplates reads the templates and sampling rates from a datagram that precedes the replayed
// period.
func (p *player) loadTemplates(e *Event) error {
	if e.Datagram == nil {
		return nil
	}
	if err := p.ensurePipeline(p.Since.UTC()); err != nil {
		return err
	}
	// Decoding errors outside the period are not worth a note.
	_, _ = p.pipeline.Decoder.Read(decode.Input{From: e.From, At: e.At, Data: e.Datagram, Stale: true, SenderIsExporter: e.SenderIsExporter})
	return nil
}

func (p *player) startReplay(start time.Time) error {
	if err := p.ensurePipeline(start); err != nil {
		return err
	}
	p.list = attackList{attacks: []*Attack{}}
	p.nextTick = start.Truncate(time.Second).Add(time.Second)
	p.result.Paging = Paging{Pages: []*Page{}, firing: map[string]*Page{}}
	p.result.From = start
	p.result.To = start
	p.result.Detector = p.pipeline.Detector
	return nil
}

// simulateSecond simulates the next second and updates the result.
func (p *player) simulateSecond(ctx context.Context) error {
	if err := errors.Join(ctx.Err(), p.pipeline.Step(ctx, p.nextTick)); err != nil {
		return err
	}
	p.nextTick = p.nextTick.Add(time.Second)
	p.result.Flows = p.pipeline.Flows
	p.result.Duplicates = p.pipeline.Duplicates
	p.list.update(p.pipeline)
	p.result.recordAlerts(p.pipeline)
	p.harmCheckFailure = cmp.Or(p.harmCheckFailure, p.pipeline.Incidents.HarmCheckFailure())
	p.result.Harmless = p.list.harmless
	p.result.Attacks = p.list.attacks
	if p.Progress != nil {
		p.Progress(p.result, p.input.progress())
	}
	return nil
}

// processEvent passes an event to the pipeline, unless it is more than maxLateness old. It counts
// late events and decoding errors.
func (p *player) processEvent(e *Event) {
	if e.At.After(p.result.To) {
		p.result.To = e.At.UTC()
	}
	now := p.result.To
	if now.Sub(e.At) > maxLateness {
		p.lateRecords++
		return
	}
	err := p.pipeline.processEvent(e, now)
	if err == nil {
		return
	}
	p.badDatagrams++
	if p.firstDecodeError == nil {
		p.firstDecodeError = fmt.Errorf("from %s at %s: %w", e.From.Addr(), now.Format(time.RFC3339), err)
	}
}
