package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/internal/cli/client"
	"github.com/tidegate/tidegate/internal/importer"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// dropImportedCapacity clears the capacity of imported customers while the cluster level is below
// policy.LevelDefence, because such a cluster cannot store it. Older versions ignored the capacity
// column, and their import scripts must keep working during an upgrade. The capacity of a customer
// that was not imported is kept, so the cluster rejects it.
func (a *app) dropImportedCapacity(ctx context.Context, c *client.Client, documents []*pb.Document) error {
	isSourceTag := func(tag string) bool { return strings.HasPrefix(tag, importer.SourceTag("")) }
	var imported []*pb.Customer
	for _, d := range documents {
		if customer := d.GetCustomer(); customer.GetCapacity() != "" && slices.ContainsFunc(customer.GetTags(), isSourceTag) {
			imported = append(imported, customer)
		}
	}
	if len(imported) == 0 {
		return nil
	}
	status, err := a.waitForLeaderAndLevel(ctx, c)
	if err != nil || status.GetLeader() == "" || policy.Level(status.GetLevel()) >= policy.LevelDefence {
		return err
	}
	for _, customer := range imported {
		customer.Capacity = ""
	}
	a.printNotice(fmt.Sprintf("the capacity of %s is skipped until the upgrade is finalized: "+
		"run tidegate cluster finalize, then apply again",
		format.Plural(len(imported), "imported customer")))
	return nil
}
