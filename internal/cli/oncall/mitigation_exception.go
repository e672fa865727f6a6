package oncall

import (
	"cmp"
	"context"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/cli"
	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/cli/output"
	"github.com/tidegate/tidegate/internal/config/spelling"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func mitigationExceptionCommand(a *cli.App) *cobra.Command {
	list := cli.NewReadCommand(a, "list", "list the traffic that was declared legitimate", "", cli.ExactArgs(),
		(*output.Printer).Exceptions,
		func(ctx context.Context, c *client.Client, _ []string) (*pb.ListExceptionsResponse, error) {
			return c.Mitigations.ListExceptions(ctx, &pb.ListExceptionsRequest{})
		})
	remove := cli.NewWriteCommand(a, "remove ID --reason TEXT", "remove an exception, so that policies can mitigate its traffic again",
		"", cli.ExactArgs("ID"),
		(*output.Printer).ExceptionRemoved,
		func(ctx context.Context, c *client.Client, w cli.Write, args []string) (*pb.RemoveExceptionResponse, error) {
			return c.Mitigations.RemoveException(ctx, &pb.RemoveExceptionRequest{RequestId: w.ID(), Reason: w.Reason, Id: args[0]})
		})
	return a.NewCommandGroup("exception", "add, list and remove exceptions for legitimate traffic", "", exceptionAddCommand(a), list, remove)
}

const exceptionAddLong = `Declares traffic legitimate in advance, so that it is not mitigated automatically.
Specify --source, --match or both. The exception does not apply to traffic above
--max-rate. Times without a time zone are local.

  tidegate mitigation exception add --target 203.0.113.9 --source 192.0.2.0/28 \
    --match "proto udp dport 33001" --max-rate 8Gbps \
    --start "2027-03-01 22:00" --end 6h --reason "telescope data"`

func exceptionAddCommand(a *cli.App) *cobra.Command {
	var start, end string
	req := &pb.AddExceptionRequest{}
	cmd := cli.NewWriteCommand(a, "add --target PREFIX --max-rate RATE --end TIME --reason TEXT", "declare a planned transfer legitimate", exceptionAddLong, cli.ExactArgs(),
		(*output.Printer).ExceptionAdded,
		func(ctx context.Context, c *client.Client, w cli.Write, _ []string) (*pb.AddExceptionResponse, error) {
			req.Reason = w.Reason
			if err := setExceptionPeriod(a, req, start, end); err != nil {
				return nil, err
			}
			req.RequestId = w.ID()
			return c.Exceptions.AddException(ctx, req)
		})
	f := cmd.Flags()
	f.Bool("yes", false, "has no effect, because the command asks no question")
	f.StringSliceVar(&req.Targets, "target", nil, "destination addresses or prefixes of one customer")
	f.StringSliceVar(&req.Sources, "source", nil, "source addresses or prefixes (default: any)")
	f.StringVar(&req.Match, "match", "", "packets to match; see tidegate help match (default: all)")
	cli.MeasuredRateVar(f, &req.MaxBitsPerSecond, "max-rate", spelling.Bits, "the highest legitimate rate, e.g. 8Gbps")
	f.Uint32Var(&req.MaxSources, "max-sources", 0, "maximum number of legitimate sources (default: unlimited)")
	f.StringVar(&start, "start", "", "when the exception starts (default: now)")
	f.StringVar(&end, "end", "", "end time of the exception, e.g. 04:00, or its duration, e.g. 6h")
	cli.RequireFlags(cmd, "target", "max-rate", "end")
	cli.MarkSelectorFlags(cmd, "source", "match", "start")
	return cmd
}

// setExceptionPeriod parses the values of --start and --end into req. An end given as a duration is
// sent as a lifetime, and any other end as an expiry time.
func setExceptionPeriod(a *cli.App, req *pb.AddExceptionRequest, start, end string) error {
	clock := a.TimeParser()
	from, err := a.ParseTimeFlag("--start", start, clock.ParseStartTime)
	if err != nil {
		return err
	}
	if start != "" && start != "now" {
		// For "now", the start is left unset so that the leader uses its own clock.
		req.Starts = timestamppb.New(from)
	}
	clock.From = cmp.Or(from, clock.Now)
	until, err := a.ParseTimeFlag("--end", end, clock.ParseTimeOrDuration)
	if err != nil {
		return err
	}
	if lifetime, err := spelling.Duration(end); err == nil {
		req.Lifetime = durationpb.New(lifetime)
	} else {
		req.Expires = timestamppb.New(until)
	}
	return nil
}
