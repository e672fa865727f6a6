package flow

import "math/rand/v2"

// Chooser keeps a uniform random sample of the items added to it (reservoir sampling). Its seed is
// fixed, so the same input yields the same sample.
type Chooser[T any] struct {
	limit, seen int
	items       []T
	random      *rand.Rand
}

// NewChooser returns a Chooser that keeps at most limit items.
func NewChooser[T any](limit int) *Chooser[T] {
	return &Chooser[T]{limit: limit, random: rand.New(rand.NewPCG(1, 1))}
}

// Add offers an item for inclusion in the sample.
func (c *Chooser[T]) Add(item T) {
	c.seen++
	if c.seen <= c.limit {
		c.items = append(c.items, item)
	} else if i := c.random.IntN(c.seen); i < c.limit {
		c.items[i] = item
	}
}

// Len returns the number of items in the sample.
func (c *Chooser[T]) Len() int { return len(c.items) }

// TakeAtMost is like Take, but first reduces the sample to n items, chosen at random.
func (c *Chooser[T]) TakeAtMost(n int) (items []T, weight float64) {
	if len(c.items) > n {
		c.random.Shuffle(len(c.items), func(i, j int) { c.items[i], c.items[j] = c.items[j], c.items[i] })
		c.items = c.items[:n]
	}
	return c.Take()
}

// Take returns the sample and resets the Chooser. The weight is the number of added items that each
// returned item represents.
func (c *Chooser[T]) Take() (items []T, weight float64) {
	items = c.items
	weight = float64(c.seen) / float64(max(len(items), 1))
	c.items, c.seen = nil, 0
	return items, weight
}

// Reservoir keeps a uniform random sample of flow records.
type Reservoir struct{ *Chooser[Record] }

// NewReservoir returns a Reservoir that keeps at most limit records.
func NewReservoir(limit int) *Reservoir { return &Reservoir{NewChooser[Record](limit)} }

// Records returns the sample and resets the Reservoir. It scales the records' weights so that they
// represent all added records.
func (r *Reservoir) Records() []Record {
	out, weight := r.Take()
	for i := range out {
		out[i].Weight *= weight
	}
	return out
}
