// Package demo implements `tidegate demo`, which runs tidegate on one machine without root or
// configuration. Three nodes and a flow collector run as child processes. An in-process edge router
// peers with the nodes over loopback, and an exporter sends sFlow of simulated traffic to the
// collector.
//
// Run plays a sequence of chapters: an attack is detected and mitigated, a false alarm is
// corrected, other attacks are reported, and the leader is killed. The printed results are measured
// and checked against the rules that the router received. A failed check ends the demo with an
// error.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/internal/cli/client"
)

// Config holds the demo's output settings, the binary that it runs and the location of its files.
type Config struct {
	Out        io.Writer
	Colour     bool
	Width      int
	Executable string // the tidegate binary
	// TempDir is the parent of the demo's directory. If it is empty, the system's temporary
	// directory is used.
	TempDir string
	// Keep leaves the cluster running after the last chapter, until the context is done.
	Keep bool
}

// waitTimeout limits each wait in the demo. It is far longer than a healthy machine needs.
const waitTimeout = time.Minute

// demo holds the state of one run of the demo.
type demo struct {
	cfg      Config
	screen   *screen
	lab      *lab
	router   *receiver.Router
	exporter *exporter
	circuit  *circuit // nil without Config.Keep

	admin, operator *client.Client
	detector        *detector
	leader          *member
	attacks         []attack // attacks that the demo has reported
	manualIDs       []string // IDs of the manual mitigations
	// rulesToWithdraw holds the rules of the reported attacks and of the manual mitigations.
	rulesToWithdraw []flowspec.Key
	// detectedAfter is the time from the start of the detected attack to the arrival of its first
	// rule at the router.
	detectedAfter time.Duration
	corrected     correction

	// interactive is set when the chapters have ended and the cluster is left running for the user.
	// From then on, the exit of a child process no longer ends the demo.
	interactive atomic.Bool
}

// Run runs the demo and returns nil if all checks pass. Before it returns, it kills its child
// processes and removes its directory. After a failure, it keeps the logs and prints their
// location.
func Run(ctx context.Context, cfg Config) (err error) {
	d := &demo{cfg: cfg, screen: &screen{w: cfg.Out, colour: cfg.Colour, width: cfg.Width, start: time.Now()}}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	d.screen.w = &cancelingWriter{w: cfg.Out, onError: func(err error) { cancel(fmt.Errorf("cannot print: %w", err)) }}
	d.lab, err = newLab(cfg.TempDir, cfg.Executable, func(p *process) {
		if d.interactive.Load() { // the user has probably killed it
			fmt.Fprintf(d.screen.w, "\nThe process of %s has exited. To restart it: %s %s\n", p.name, cfg.Executable, strings.Join(p.args, " "))
			return
		}
		cancel(fmt.Errorf("%s exited unexpectedly:\n%s", p.name, strings.Join(p.logTail(5), "\n")))
	})
	if err != nil {
		return err
	}
	defer func() { err = d.cleanUp(err) }()
	d.router, err = receiver.NewRouter(receiver.Config{ASN: routerASN, KeepUpdates: true})
	if err != nil {
		return err
	}
	routing, stop := context.WithCancel(context.WithoutCancel(ctx))
	ran := make(chan error, 1)
	go func() { ran <- d.router.Run(routing) }()
	defer func() {
		stop()
		err = errors.Join(err, <-ran)
	}()
	stopTraffic, err := d.startTraffic(ctx, cancel)
	if err != nil {
		return err
	}
	defer stopTraffic()
	if cfg.Keep {
		stopCircuit, err := d.startCircuit(ctx, cancel)
		if err != nil {
			return err
		}
		defer stopCircuit()
	}
	err = d.runChapters(ctx)
	if cause := context.Cause(ctx); err != nil && cause != nil {
		return cause // the cancellation cause is more specific than err
	}
	return err
}

// cancelingWriter calls onError when a write fails. The demo uses it to stop and clean up when its
// output is closed, for example by head(1).
type cancelingWriter struct {
	w       io.Writer
	onError func(error)
}

func (a *cancelingWriter) Write(b []byte) (int, error) {
	n, err := a.w.Write(b)
	if err != nil {
		a.onError(err)
	}
	return n, err
}

// runChapters runs the chapters in order and prints the summary. With Config.Keep, it then blocks
// until ctx is done.
func (d *demo) runChapters(ctx context.Context) error {
	fmt.Fprintln(d.screen.w, d.screen.colourize("1", "tidegate demo")+": detect an attack, stop it, and keep the victim online. About 30 seconds.")
	if err := d.connectClients(); err != nil {
		return err
	}
	defer d.closeClients()
	for _, c := range chapters() {
		d.screen.printHeading("%s", c.title)
		if err := c.run(d, ctx); err != nil {
			return err
		}
	}
	d.printSummary()
	if d.cfg.Keep {
		return d.keepRunning(ctx)
	}
	fmt.Fprintln(d.screen.w, "To watch it in the web UI: tidegate demo --keep")
	return nil
}

// chapter is one titled step of the demo.
type chapter struct {
	title string
	run   func(*demo, context.Context) error
}

func chapters() []chapter {
	return []chapter{
		{"Three nodes, a flow collector and an edge router start", (*demo).startUp},
		{"A DNS amplification attack on a resolver is detected and mitigated", (*demo).runDetection},
		{"A false alarm is corrected", (*demo).runFalseAlarm},
		{"Another detector reports a carpet bombing attack around a link", (*demo).runCarpetBombing},
		{"An attack over IPv6", (*demo).runIPv6Attack},
		{"The leader is killed during the attacks", (*demo).runLeaderCrash},
		{"The killed node restarts", (*demo).restartKilledNode},
		{"The reported attacks end", (*demo).endReportedAttacks},
		{"The false alarm does not return", (*demo).verifyFalseAlarmStaysCorrected},
		{"The record has survived the leader", (*demo).verifyIncidents},
	}
}

func (d *demo) connectClients() error {
	var err error
	to := func(r auth.Role) client.Config {
		return client.Config{Servers: d.lab.apiAddresses(), TLSDir: d.lab.tlsDir(r), RetryFor: waitTimeout}
	}
	if d.admin, err = client.New(to(auth.Admin)); err != nil {
		return err
	}
	d.operator, err = client.New(to(auth.Operator))
	return err
}

func (d *demo) closeClients() {
	if d.detector != nil {
		d.detector.close()
	}
	for _, c := range []*client.Client{d.admin, d.operator} {
		if c != nil {
			_ = c.Close() // no request is in flight
		}
	}
}

// cleanUp kills the child processes and removes the demo's files. If err is a real failure, and not
// an interrupt or a closed pipe, it keeps the logs and prints their location.
func (d *demo) cleanUp(err error) error {
	interrupted := errors.Is(err, context.Canceled)
	failed := err != nil && !interrupted && !errors.Is(err, syscall.EPIPE)
	cerr := d.lab.close(failed)
	if failed {
		fmt.Fprintf(d.screen.w, "\n%s The logs are kept: %s\n", d.screen.colourize("31;1", "The demo failed."), filepath.Join(d.lab.dir, "*.log"))
	}
	return errors.Join(err, cerr)
}
