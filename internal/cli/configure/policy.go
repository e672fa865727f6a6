package configure

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/cmd/tidegate/defaults"
	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/cli/policycheck"
	"github.com/tidegate/tidegate/internal/config/strict"
	inv "github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// PolicyCommand returns the command "tidegate policy".
func PolicyCommand(a *cli.App) *cobra.Command {
	return a.NewCommandGroup("policy", "list, show and test policies", "",
		policyListCommand(a), policyShowCommand(a), policyTestCommand(a), policyDefaultsCommand(a),
		policyVariablesCommand(a))
}

func policyListCommand(a *cli.App) *cobra.Command {
	return cli.NewReadCommand(a, "list", "list policies in the order in which they are evaluated", "", cli.ExactArgs(),
		(*output.Printer).Policies,
		func(ctx context.Context, c *client.Client, _ []string) (*pb.ListDocumentsResponse, error) {
			return c.Inventory.ListDocuments(ctx, &pb.ListDocumentsRequest{Kind: "Policy"})
		})
}

func policyShowCommand(a *cli.App) *cobra.Command {
	return cli.NewReadCommand(a, "show NAME", "print one policy in a form that apply accepts", "", cli.ExactArgs("NAME"),
		(*output.Printer).Document,
		func(ctx context.Context, c *client.Client, args []string) (*pb.GetDocumentResponse, error) {
			return c.Inventory.GetDocument(ctx, &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Policy", Name: args[0]}})
		})
}

func policyVariablesCommand(a *cli.App) *cobra.Command {
	return a.NewCommand("variables", "list the variables that a policy's condition may use", "", cli.ExactArgs(),
		func(_ context.Context, p *output.Printer, _ []string) error { return p.ConditionVariables() })
}

func policyTestCommand(a *cli.App) *cobra.Command {
	var cases, inventory []string
	var why bool
	c := a.NewCommand("test -f CASES --inventory FILE|DIR", "test policies against the test cases in a file",
		"Evaluates the signals of each test case against the documents in --inventory, and compares the\n"+
			"verdicts and rules with the expected ones. It runs locally, without a cluster, using the same code as\n"+
			"the cluster. The exit code is non-zero if a case fails, so you can run it in CI before you apply a\n"+
			"changed policy.", cli.ExactArgs(),
		func(_ context.Context, p *output.Printer, _ []string) error {
			if why && p.Format != output.Table {
				return &client.UsageError{Text: "--why prints text only: omit -o"}
			}
			list, err := readPolicyCases(a, cases)
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			docs := cli.DocumentFlags{Files: inventory}
			protos, err := docs.LoadDocuments(a)
			if err != nil {
				return err
			}
			if _, violations, _ := api.NewRehearsal(protos); len(violations) > 0 {
				return client.UsageErrorWithPositions(violations, docs.Loaded)
			}
			done := a.StartProgress(fmt.Sprintf("evaluating %d cases", len(list)))
			results, err := policycheck.Run(list, func() (*api.Rehearsal, []*pb.FieldViolation, string) { return api.NewRehearsal(protos) })
			done()
			if err != nil {
				return &client.UsageError{Text: err.Error()}
			}
			if err := p.PolicyTestResults(results, why); err != nil {
				return err
			}
			if n := policycheck.CountFailed(results); n > 0 {
				return cli.MarkErrorAsPrinted(fmt.Errorf("%d of %d test cases did not give the expected result", n, len(results)))
			}
			return nil
		})
	c.Flags().StringArrayVarP(&cases, "file", "f", nil,
		"file or directory with test cases, or - for standard input; repeatable")
	c.Flags().StringArrayVar(&inventory, "inventory", nil,
		"file or directory with documents, or - for standard input; repeatable")
	c.Flags().BoolVar(&why, "why", false, "print the history of each case's mitigation, as mitigation show --why does")
	cli.RequireFlags(c, "file", "inventory")
	return c
}

// readPolicyCases reads policy test cases from the given files and directories.
func readPolicyCases(a *cli.App, paths []string) ([]policycheck.Case, error) {
	var out []policycheck.Case
	for _, path := range paths {
		files, _, err := strict.Read(path, a.Stdin)
		if err != nil {
			return nil, err
		}
		for _, f := range files {
			list, err := policycheck.Parse(f.Name, f.Data)
			if err != nil {
				return nil, err
			}
			out = append(out, list...)
		}
	}
	return out, nil
}

const policyDefaultsLong = `Prints default policies that cover every vector, with comments that explain each choice. Your own
policies take priority over them. The defaults are not active until you apply them; without any
policy, signals are only observed.

  tidegate policy defaults > defaults.yaml
  tidegate apply -f defaults.yaml

--scrubber NAME adds a policy that diverts floods that no rule can separate from legitimate traffic.

Test cases for an example inventory demonstrate the policies:

  tidegate policy defaults --cases > cases.yaml
  tidegate policy defaults --example > example.yaml
  tidegate policy test -f cases.yaml --inventory example.yaml --inventory defaults.yaml`

func policyDefaultsCommand(a *cli.App) *cobra.Command {
	var cases, example bool
	var scrubber string
	c := a.NewCommand("defaults", "print the default policies, with explanatory comments", policyDefaultsLong, cli.ExactArgs(),
		func(_ context.Context, p *output.Printer, _ []string) error {
			if p.Format != output.Table {
				return &client.UsageError{Text: "the default policies can be printed only as commented YAML; omit -o"}
			}
			text := defaults.Policies
			printsTestFile := cases || example
			switch {
			case cases && example:
				return &client.UsageError{Text: "--cases and --example print different files; run the command once for each"}
			case scrubber != "" && (printsTestFile || !inv.IsName(scrubber)):
				return &client.UsageError{Text: "--scrubber requires the name of a Scrubber document, and cannot be combined with " +
					"--cases or --example"}
			case scrubber != "":
				text += strings.Replace(defaults.Scrubber, "NAME", strconv.Quote(scrubber), 1)
			case cases:
				text = defaults.Cases
			case example:
				text = defaults.Example
			}
			_, err := io.WriteString(p.W, text)
			return err
		})
	c.Flags().StringVar(&scrubber, "scrubber", "", "add a policy that diverts inseparable floods to this scrubber")
	c.Flags().BoolVar(&cases, "cases", false, "print test cases for the default policies, for use with policy test")
	c.Flags().BoolVar(&example, "example", false, "print the example inventory that the test cases use")
	return c
}
