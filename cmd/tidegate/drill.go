package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/lab/drill"
)

func (a *app) drillCommand() *cobra.Command {
	return a.newCommandGroup("drill", "rehearse an attack with real packets, and measure the response",
		`Plays an attack in a lab on this machine: a cluster, edge routers, customers, a detector, real packets, faults. Then it
reports how long each step took, which legitimate packets were lost, and which objectives were missed. It needs Linux and root,
and leaves nothing behind.

  tidegate drill list
  sudo tidegate drill run dns-amplification
  sudo tidegate drill run all
  tidegate drill run dns-amplification --against --target 203.0.113.10=192.0.2.7     # ask your own cluster; nothing is announced`,
		a.drillRunCommand(), a.drillListCommand(), a.drillCheckCommand(), a.drillReportCommand())
}

// errObjectiveMissed is returned for a drill that missed an objective. The details have already
// been printed.
var errObjectiveMissed = errors.New("an objective was missed")

func (a *app) drillRunCommand() *cobra.Command {
	var dir, topology, logs, detector, deployed string
	var people, against bool
	var targets []string
	var repeat int
	var c *cobra.Command
	c = a.newCommand("run SCENARIO|all|FILE…", "play scenarios, and write a report",
		`Plays scenarios by name, all of them, or files of your own (tidegate drill list; the format is in
https://github.com/tidegate/tidegate/blob/main/docs/contributing/lab.md). The exit
code is 0 when every objective was met, and 1 when one was missed.

With --people you do what the scenario asks of people: act on the lab's cluster as you would on your own. Without it the drill
does that itself, and says so.

With --deployed the scenarios are played in a lab that containerlab has deployed, with your own routers as edge routers. What
they did is kept beside the report, as a record for their profile.

With --against the cluster of --server is asked what it would do about each attack. The signals carry the drill mark and are
only previewed: nothing is reported, logged or announced, there are no packets and no faults, and no root is needed.`,
		cobra.ArbitraryArgs,
		func(ctx context.Context, p *output.Printer, args []string) (err error) {
			if len(args) == 0 {
				return &client.UsageError{Text: "SCENARIO is missing; tidegate drill list names them, all plays them all"}
			}
			if deployed == "" && c.Flags().Changed("deployed") {
				return &client.UsageError{Text: "--deployed is empty; is a variable not set? write the name of the lab, as containerlab inspect --all shows it"}
			}
			if deployed != "" && against {
				return &client.UsageError{Text: "--against asks a cluster and has no lab: leave --deployed out"}
			}
			t, remove, err := drill.FindLab(ctx, deployed, topology)
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, remove()) }()
			found, err := drill.Find(args, drill.LabOf(t))
			if err != nil {
				return err
			}
			_, width := a.terminalInfo(a.stdout)
			s := &drill.Session{
				Config: drill.Config{Version: version(), Dir: logs, People: people}, Store: drill.Store{Dir: dir}, Scenarios: found, Repeat: repeat,
				Screen: &drill.Screen{W: a.stdout, Width: width, Terminal: p.Colour},
			}
			if p.Format != output.Table {
				s.Screen.W = a.stderr // Standard output is reserved for the JSON or YAML result.
			}
			run := func() (*drill.Report, string, error) { return s.Run(ctx, t) }
			if against {
				given, err := drill.ParseTargets(targets)
				if err != nil {
					return err
				}
				run = func() (r *drill.Report, page string, err error) {
					err = a.withClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
						r, page, err = s.Ask(ctx, c, strings.Join(a.servers, ","), detector, given)
						return err
					})
					return r, page, err
				}
			}
			r, page, err := run()
			if err != nil {
				return err
			}
			return printDrillResult(p, r, page)
		})
	f := c.Flags()
	f.StringVar(&dir, "dir", "drills", "where records and reports are kept; earlier ones there become the trend")
	f.StringVar(&topology, "topology", "", "containerlab file of a lab of your own")
	f.StringVar(&deployed, "deployed", "", "name of a lab that containerlab has deployed, to play in")
	f.StringVar(&logs, "logs", "", "keep the logs of the lab's nodes in this directory")
	f.BoolVar(&people, "people", false, "let people do what the scenario asks of them")
	f.IntVar(&repeat, "repeat", 1, "how many times to play everything")
	f.BoolVar(&against, "against", false, "ask the cluster of --server what it would do; nothing is announced")
	f.StringVar(&detector, "detector", "", "with --against: preview as this detector")
	f.StringSliceVar(&targets, "target", nil, "with --against: address or prefix of the scenario, and yours, e.g. 203.0.113.10=192.0.2.7")
	return c
}

// printDrillResult prints a drill's headline and the path of its report, or the whole report as
// JSON or YAML. It returns an error if the drill did not pass.
func printDrillResult(p *output.Printer, r *drill.Report, page string) error {
	if done, err := p.Value(r); err != nil {
		return err
	} else if !done {
		p.Sentence("\n%s.\nReport: %s", r.Headline(), page)
	}
	if !r.Passed() {
		return alreadyPrinted(errObjectiveMissed)
	}
	return nil
}

func (a *app) drillListCommand() *cobra.Command {
	return a.newCommand("list", "list the built-in scenarios", "", exactArgs(),
		func(_ context.Context, p *output.Printer, _ []string) (err error) {
			t, remove, err := drill.Topology("")
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, remove()) }()
			found, err := drill.List(drill.LabOf(t))
			if err != nil {
				return err
			}
			return p.Scenarios(found)
		})
}

func (a *app) drillCheckCommand() *cobra.Command {
	var topology string
	c := a.newCommand("check FILE…", "check your own scenarios", "", cobra.ArbitraryArgs,
		func(_ context.Context, p *output.Printer, args []string) (err error) {
			if len(args) == 0 {
				args = []string{"all"}
			}
			t, remove, err := drill.Topology(topology)
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, remove()) }()
			found, err := drill.Find(args, drill.LabOf(t))
			if err != nil {
				return err
			}
			for _, s := range found {
				p.Sentence("%s: valid, %d steps in %s, %d objectives.", s.Name, len(s.Steps), s.Lasts, len(s.Objectives))
			}
			return nil
		})
	c.Flags().StringVar(&topology, "topology", "", "containerlab file of a lab of your own")
	return c
}

func (a *app) drillReportCommand() *cobra.Command {
	var dir string
	c := a.newCommand("report [DRILL]", "evaluate the records of a drill again, and rewrite its report",
		"DRILL is a directory below --dir (default: the latest). With -o json everything is printed.", cobra.MaximumNArgs(1),
		func(_ context.Context, p *output.Printer, args []string) error {
			store := drill.Store{Dir: dir}
			all, err := store.Sessions()
			if err != nil {
				return err
			}
			if len(args) == 0 {
				if len(all) == 0 {
					return &client.NotFoundError{Text: fmt.Sprintf("there is no drill in %q; tidegate drill run makes one, --dir says where they are", dir)}
				}
				args = all[len(all)-1:]
			}
			r, err := store.Report(args[0])
			if err != nil {
				return err
			}
			page, err := store.Write(args[0], r)
			if err != nil {
				return err
			}
			if done, err := p.Value(r); done {
				return err
			}
			if err := r.Markdown(p.W); err != nil {
				return err
			}
			p.Sentence("\nReport: %s", page)
			return nil
		})
	c.Flags().StringVar(&dir, "dir", "drills", "where records and reports are kept")
	return c
}
