package practice

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/display/manual"
	"github.com/tidegate/tidegate/internal/lab/drill"
)

// DrillCommand returns the command "tidegate drill".
func DrillCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("drill", "rehearse an attack on your cluster, or with real packets in a lab",
		`"drill start" rehearses the page, the incident and the report on your own cluster, without packets.

"drill run" builds a lab on this machine, with a cluster, edge routers, customers, a detector,
real packets and injected faults. It then reports how long each step took, which legitimate packets
were lost, and which objectives were missed. It requires Linux and root, and cleans up afterwards.

  tidegate drill start 203.0.113.10
  tidegate drill list
  sudo tidegate drill run dns-amplification
  sudo tidegate drill run all
  tidegate drill run dns-amplification --against --target 203.0.113.10=192.0.2.7     # preview on your own cluster`,
		drillStartCommand(a), drillRunCommand(a), drillListCommand(a), drillCheckCommand(a), drillReportCommand(a))
}

// errObjectiveMissed is returned for a drill that missed an objective. The details have already
// been printed.
var errObjectiveMissed = errors.New("an objective was missed")

func drillRunCommand(a *cli.App) *cobra.Command {
	var dir, topology, logs, detector, deployed string
	var people, against bool
	var targets []string
	var repeat int
	var c *cobra.Command
	c = a.NewCommand("run SCENARIO|all|FILE…", "run scenarios and write a report",
		`Runs the named built-in scenarios (see tidegate drill list), all of them, or your own scenario files.
The file format is in `+manual.URL("docs/contributing/lab.md")+`.
The exit code is 0 if every objective was met, and 1 if any was missed.

With --people, you perform the scenario's operator actions on the lab's cluster, as you would in
production. Otherwise the drill simulates these actions and notes that it did.

With --deployed, the scenarios run in a lab deployed by containerlab, with your own routers as edge
routers. Their behaviour is saved next to the report, as a test record for their profile.

With --against, the drill previews how the cluster at --server would respond to each attack. The
signals are marked as drills and only previewed: nothing is reported, logged or announced. No packets
are sent, no faults are injected, and root is not required.`,
		cobra.ArbitraryArgs,
		func(ctx context.Context, p *output.Printer, args []string) (err error) {
			if len(args) == 0 {
				return &client.UsageError{Text: "SCENARIO is missing; give a name from tidegate drill list, or all to run every scenario"}
			}
			if deployed == "" && c.Flags().Changed("deployed") {
				return &client.UsageError{Text: "--deployed is empty (unset shell variable?); " +
					"give the lab's name, as shown by containerlab inspect --all"}
			}
			if deployed != "" && against {
				return &client.UsageError{Text: "--against previews on an existing cluster and uses no lab; omit --deployed"}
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
			_, width := a.TerminalInfo(a.Stdout)
			s := &drill.Session{
				Config: drill.Config{Version: a.Version, Dir: logs, People: people}, Store: drill.Store{Dir: dir}, Scenarios: found, Repeat: repeat,
				Screen: &drill.Screen{W: a.Stdout, Width: width, Terminal: p.Colour},
			}
			if p.Format != output.Table {
				s.Screen.W = a.Stderr // Standard output is reserved for the JSON or YAML result.
			}
			run := func() (*drill.Report, string, error) { return s.Run(ctx, t) }
			if against {
				given, err := drill.ParseTargets(targets)
				if err != nil {
					return err
				}
				run = func() (r *drill.Report, page string, err error) {
					err = a.WithClientAndTimeout(ctx, func(ctx context.Context, c *client.Client) error {
						r, page, err = s.PreviewScenarios(ctx, c, strings.Join(a.Servers, ","), detector, given)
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
	f.StringVar(&dir, "dir", "drills", "directory for records and reports; earlier drills in it are used to show trends")
	f.StringVar(&topology, "topology", "", "containerlab topology file of your own lab")
	f.StringVar(&deployed, "deployed", "", "run in this lab, which containerlab has already deployed")
	f.StringVar(&logs, "logs", "", "keep the logs of the lab's nodes in this directory")
	f.BoolVar(&people, "people", false, "perform the scenario's operator actions yourself instead of simulating them")
	f.IntVar(&repeat, "repeat", 1, "number of times to run each scenario")
	f.BoolVar(&against, "against", false, "preview how the cluster at --server would respond; nothing is announced")
	f.StringVar(&detector, "detector", "", "with --against: preview as this detector")
	f.StringSliceVar(&targets, "target", nil,
		"with --against: map an address or prefix in the scenario to one of yours, e.g. 203.0.113.10=192.0.2.7")
	return c
}

// printDrillResult prints a drill's headline and the path of its report, or the whole report as
// JSON or YAML. It returns an error if the drill did not pass.
func printDrillResult(p *output.Printer, r *drill.Report, page string) error {
	if done, err := p.PrintValueIfStructured(r); err != nil {
		return err
	} else if !done {
		p.Sentence("\n%s.\nReport: %s", r.Headline(), page)
	}
	if !r.Passed() {
		return cli.MarkErrorAsPrinted(errObjectiveMissed)
	}
	return nil
}

func drillListCommand(a *cli.App) *cobra.Command {
	return a.NewCommand("list", "list the built-in scenarios", "", cli.ExactArgs(),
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

func drillCheckCommand(a *cli.App) *cobra.Command {
	var topology string
	c := a.NewCommand("check FILE…", "validate your own scenario files", "", cobra.ArbitraryArgs,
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
	c.Flags().StringVar(&topology, "topology", "", "containerlab topology file of your own lab")
	return c
}

func drillReportCommand(a *cli.App) *cobra.Command {
	var dir string
	c := a.NewCommand("report [DRILL]", "evaluate the records of a drill again, and rewrite its report",
		"DRILL is a directory below --dir (default: the latest). -o json prints the full results.", cobra.MaximumNArgs(1),
		func(_ context.Context, p *output.Printer, args []string) error {
			store := drill.Store{Dir: dir}
			all, err := store.Sessions()
			if err != nil {
				return err
			}
			if len(args) == 0 {
				if len(all) == 0 {
					return &client.NotFoundError{Text: fmt.Sprintf("there is no drill in %q; "+
						"run tidegate drill run first, or select another directory with --dir", dir)}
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
			if done, err := p.PrintValueIfStructured(r); done {
				return err
			}
			if err := r.Markdown(p.W); err != nil {
				return err
			}
			p.Sentence("\nReport: %s", page)
			return nil
		})
	c.Flags().StringVar(&dir, "dir", "drills", "directory for records and reports")
	return c
}
