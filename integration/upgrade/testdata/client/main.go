// Command client reports attacks, alone and on a stream, and watches what becomes of them, as programs do that were written against
// commit ace80b3.
package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/client"
	tidegatev1 "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	server, pki := os.Args[1], os.Args[2] // with a directory for each role
	err := report(ctx, server, filepath.Join(pki, "detector"))
	if err == nil {
		err = watch(ctx, server, pki)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func report(ctx context.Context, server, tlsDir string) error {
	c, err := client.New(client.Config{Servers: []string{server}, TLSDir: tlsDir})
	if err != nil {
		return err
	}
	defer c.Close()
	a := c.Attack("from-the-client", 0)
	started, err := a.Start(ctx, &tidegatev1.Signal{Targets: []string{"203.0.113.77"}, Vector: "dns_amplification", BitsPerSecond: 4e9})
	if err != nil {
		return err
	}
	ended, err := a.End(ctx)
	if err != nil {
		return err
	}
	fmt.Println(started.GetKind(), started.GetCode(), started.GetMitigation() != "", ended.GetKind(), ended.GetCode())
	return nil
}

func dial(server, tlsDir string) (*grpc.ClientConn, error) {
	cfg, _, _, err := auth.ClientTLS(auth.FilesIn(tlsDir))
	if err != nil {
		return nil, err
	}
	return grpc.NewClient(server, grpc.WithTransportCredentials(credentials.NewTLS(cfg)))
}

// watch reports an attack and its end on a stream, and prints what another stream says of the mitigation.
func watch(ctx context.Context, server, pki string) error {
	operator, err := dial(server, filepath.Join(pki, "operator"))
	if err != nil {
		return err
	}
	defer operator.Close()
	watcher, err := tidegatev1.NewMitigationServiceClient(operator).Watch(ctx, &tidegatev1.WatchRequest{Customer: "uni-a"})
	if err != nil {
		return err
	}
	detector, err := dial(server, filepath.Join(pki, "detector"))
	if err != nil {
		return err
	}
	defer detector.Close()
	signals, err := tidegatev1.NewSignalServiceClient(detector).StreamSignals(ctx)
	if err != nil {
		return err
	}
	const start, end = tidegatev1.SignalKind_SIGNAL_KIND_START, tidegatev1.SignalKind_SIGNAL_KIND_END
	for i, kind := range []tidegatev1.SignalKind{start, end} {
		s := &tidegatev1.Signal{AttackId: "on-a-stream", Seq: uint64(i + 1), Kind: kind}
		if kind == start {
			s.Targets, s.Vector, s.BitsPerSecond = []string{"203.0.113.78"}, "dns_amplification", 4e9
		}
		if err := signals.Send(&tidegatev1.StreamSignalsRequest{BatchId: uint64(i), Signals: []*tidegatev1.Signal{s}}); err != nil {
			return err
		}
		answer, err := signals.Recv()
		if err != nil {
			return err
		}
		v := answer.GetVerdicts()[0]
		fmt.Println(answer.GetBatchId(), v.GetKind(), v.GetCode())
		for m := (*tidegatev1.Mitigation)(nil); m.GetId() != v.GetMitigation() || (kind == end) != (m.GetEndsAt() != nil || m.GetEndedAt() != nil); {
			next, err := watcher.Recv()
			if err != nil {
				return err
			}
			if m = next.GetMitigation(); m.GetId() == v.GetMitigation() {
				fmt.Println(m.GetPhase(), m.GetTargets(), m.GetRules())
			}
		}
	}
	return nil
}
