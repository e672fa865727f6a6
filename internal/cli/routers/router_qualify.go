package routers

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/router/qualify"
	"github.com/tidegate/tidegate/internal/router/qualify/probe"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const routerQualifyLong = `Tests how a router enforces each type of rule, and prints a profile that excludes
the types that it handles incorrectly. Run it as root on a Linux host in front of the
router, with tidegate router receiver behind the router. The Router document must set
test_prefixes. The test takes at most ten minutes.

A test rule may reset the router's BGP sessions with the nodes, so the router must
have no active mitigations. Test rules are sent only to this router, and expire after
a minute. The exit code is 0 if the router is qualified with its current profile.

  tidegate router qualify edge1 --receiver 192.0.2.50 --out edge1.yaml \
    --reason "after the software upgrade"`

const routerReceiverLong = `Captures the probe packets of tidegate router qualify, and reports to the sender which
ones arrived. Run it as root on a Linux host behind the router, and route the test
prefixes to that host. The host needs no address in these prefixes, and no certificate.

  tidegate router receiver --listen 192.0.2.50 \
    --prefix 203.0.113.240/28,2001:db8:ffff::/64`

type qualifyFlags struct {
	write    cli.WriteFlags
	receiver string
	out      string
	yes      bool
	all      bool
}

func routerQualifyCommand(a *cli.App) *cobra.Command {
	var f qualifyFlags
	cmd := a.NewCommand("qualify NAME --receiver HOST --reason TEXT", "test which types of rule a router enforces correctly",
		routerQualifyLong, cli.ExactArgs("NAME"),
		func(ctx context.Context, p *output.Printer, args []string) error {
			reason, err := f.write.RequireReason()
			if err != nil {
				return err
			}
			return a.WithClient(ctx, func(ctx context.Context, c *client.Client) error {
				loading, cancel := context.WithTimeout(ctx, a.Timeout)
				defer cancel()
				target, err := qualify.LoadTarget(loading, c.Inventory, args[0])
				if err != nil {
					return err
				}
				cluster := &qualify.Remote{Qualify: c.Qualify, Rules: c.Rules, Router: args[0], Run: rand.Text(), Reason: reason, Timeout: a.Timeout}
				result, err := runRouterQualification(ctx, a, &f, cluster, target)
				if err != nil {
					return err
				}
				return finishQualification(ctx, a, p, f.out, cluster, target, result)
			})
		})
	cmd.Flags().StringVar(&f.receiver, "receiver", "", "HOST or HOST:PORT of tidegate router receiver, which you start behind the router")
	cli.RequireFlags(cmd, "receiver")
	cmd.Flags().StringVar(&f.write.Reason, "reason", "", "reason, recorded in the audit log"+cli.MandatorySuffix)
	cmd.Flags().StringVar(&f.out, "out", "", "also write the resulting documents to this file, for tidegate apply")
	cmd.Flags().BoolVar(&f.all, "all", false, "also test rule types that the router is known to handle incorrectly; for lab routers only")
	cmd.Flags().BoolVar(&f.yes, "yes", false, "skip the confirmation prompt before the first test rule")
	return cmd
}

// runRouterQualification warns the user and asks for confirmation on a terminal, then reserves the router
// and runs the qualification. If the run fails, it tries to withdraw the test rules, which
// otherwise expire on their own.
func runRouterQualification(ctx context.Context, a *cli.App, f *qualifyFlags, cluster *qualify.Remote, target *qualify.Target) (*qualify.Result, error) {
	if len(target.Prefixes) == 0 {
		return nil, &client.UsageError{Text: fmt.Sprintf("router %s has no test prefix in any of its address families: "+
			"add test_prefixes to its document, see docs/guide/routers.md#qualify-a-router", cluster.Router)}
	}
	sender, err := probe.Dial(ctx, withDefaultProbePort(f.receiver), target.Prefixes)
	if err != nil {
		return nil, err
	}
	defer sender.Close() //nolint:errcheck // nothing is left to send
	a.PrintNotice(fmt.Sprintf("caution: a test rule may reset the BGP sessions between %s and the nodes, and a faulty router may apply it to other traffic. "+
		"Probes go only to %s, at up to %d packets/s (%d Mbit/s).",
		cluster.Router, space.List(target.Prefixes), probe.PacketsPerSecond, probe.PacketsPerSecond*probe.MaxLength*8/1_000_000))
	in, isFile := a.Stdin.(*os.File)
	interactive := !f.yes && isFile && term.IsTerminal(int(in.Fd()))
	if interactive && !cli.PromptYesNo(ctx, a.Stdin, a.Stderr) {
		return nil, &client.RefusedError{Verdict: &pb.Verdict{Code: "not_confirmed", Text: "nothing was announced"}}
	}
	maxRules, err := cluster.Start(ctx)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	progress := func(done, total int, next string) {
		fmt.Fprintf(a.Stderr, "%6s %3d/%d  %s\n", time.Since(began).Round(time.Second), done, total, next)
	}
	result, err := qualify.Run(ctx, qualify.Config{
		Cluster:  cluster,
		Wire:     sender,
		Prefixes: target.Prefixes,
		MaxRules: maxRules,
		Profile:  target.Profile,
		All:      f.all,
		Progress: progress,
	})
	if err == nil {
		return result, nil
	}
	_, cancelErr := cluster.Finish(ctx, nil, 0)
	if cancelErr == nil || client.ExitCodeFor(cancelErr) == client.ExitRefused {
		// A refusal means that the run has already ended.
		a.PrintNotice("the test rules are withdrawn, and no result is stored")
	} else {
		a.PrintNotice("the test rules expire within a minute, and no result is stored")
	}
	return nil, err
}

// finishQualification stores the results in the cluster, and prints them even if storing fails. If
// a file is named, it also writes the resulting documents to that file, for "tidegate apply". It
// returns an error unless the router is qualified.
func finishQualification(ctx context.Context, a *cli.App, p *output.Printer, file string, cluster *qualify.Remote, target *qualify.Target, result *qualify.Result) error {
	report := output.QualifyReport{Checks: target.Checks(result), Documents: target.Documents(result, a.Now())}
	stored, err := cluster.Finish(ctx, report.Checks, result.InstallTime)
	if result.Measured() { // If nothing was measured, the cluster has kept an earlier result.
		report.Qualification = stored
	}
	if file != "" && len(report.Documents) > 0 {
		var text bytes.Buffer
		writeErr := errors.Join(manifest.Write(&text, report.Documents...), os.WriteFile(file, text.Bytes(), 0o644))
		if writeErr == nil {
			report.File = file
		}
		err = errors.Join(err, writeErr)
	}
	p.Now = a.Now()
	err = errors.Join(err, p.QualifyReport(&report))
	if err == nil && report.Qualification.GetState() != string(record.Qualified) {
		return cli.MarkErrorAsPrinted(errors.New("the router is not qualified"))
	}
	return err
}

// withDefaultProbePort adds probe.DefaultPort to an address that has no port.
func withDefaultProbePort(address string) string {
	if _, _, err := net.SplitHostPort(address); err == nil {
		return address
	}
	return net.JoinHostPort(strings.Trim(address, "[]"), strconv.Itoa(probe.DefaultPort))
}

func routerReceiverCommand(a *cli.App) *cobra.Command {
	var listen string
	var texts []string
	cmd := a.NewCommand("receiver --listen ADDRESS --prefix PREFIX", "receive the probes of router qualify", routerReceiverLong, cli.ExactArgs(),
		func(ctx context.Context, _ *output.Printer, _ []string) error {
			var prefixes []netip.Prefix
			for _, text := range texts {
				p, err := spelling.Prefix(text)
				if err != nil {
					return &client.UsageError{Text: "--prefix: " + err.Error()}
				}
				prefixes = append(prefixes, p)
			}
			receiver, err := probe.Listen(withDefaultProbePort(listen), prefixes)
			if err != nil {
				return err
			}
			a.PrintNotice(fmt.Sprintf("listening on %s for probes to %s; stop with Ctrl-C", withDefaultProbePort(listen), space.List(prefixes)))
			return receiver.Serve(ctx, a.PrintNotice)
		})
	cmd.Flags().StringVar(&listen, "listen", "",
		fmt.Sprintf("ADDRESS or ADDRESS:PORT of this host that the sender can reach; port %d by default", probe.DefaultPort))
	cmd.Flags().StringSliceVar(&texts, "prefix", nil, "the router's test prefixes")
	cli.RequireFlags(cmd, "listen", "prefix")
	return cmd
}

func routerStatusCommand(a *cli.App) *cobra.Command {
	const long = "Shows whether and when each router was qualified. With NAME, it prints the\nresults of that router's last qualification."
	return a.NewLongRunningCommand("status [NAME]", "show whether and when routers were qualified", long, cobra.MaximumNArgs(1),
		func(ctx context.Context, c *client.Client, p *output.Printer, args []string) error {
			if len(args) == 0 {
				r, err := c.Cluster.Status(ctx, &pb.StatusRequest{})
				if err != nil {
					return err
				}
				return p.Qualifications(r)
			}
			r, err := c.Qualify.GetQualification(ctx, &pb.GetQualificationRequest{Router: args[0]})
			if err != nil {
				return err
			}
			return p.Qualification(r)
		})
}
