// Package waitlist passes the start times of abandoned reservations on to other callers in the same process.
//
// A key's owner cannot cancel a reservation. It stores the queue only as a negative token balance, so after a refund it would give the
// last start time to a second caller. Without this package, callers that give up would leave a full queue in which nobody is served.
//
// Each start time belongs to one waiting caller (a ticket) or has been abandoned (a vacancy), so none is used twice or early. A
// vacancy that becomes due goes to the newest ticket, whose own start time becomes vacant. The oldest ticket would be fairer, but
// under overload its caller is about to give up too. No ticket starts later than its original time.
//
// Vacancies stay in the process that has seen the caller leave. So they need no message, no replication and no state in
// Redis, and a crash only leaves them unused. The price is that a vacancy expires if this process has no other caller.
package waitlist

import (
	"container/list"
	"slices"
	"sync"
	"time"
)

// At most this many abandoned reservations (vacancies) are kept for reuse, in total and per queue. Clients can invent
// keys, and abandon reservations as fast as they can make them.
const (
	mostVacancies       = 20_000
	mostVacanciesOfLine = mostVacancies / 10
)

// A Line identifies a queue of interchangeable reservations.
type Line struct {
	Limit, Key string
	Cost       int64
	// The rate's parameters are part of the identity, so that an abandoned reservation is not reused after they have changed.
	Burst    int64
	FillTime time.Duration
	// Terms replaces Cost, Burst and FillTime if Limit names several limits. It is any text that has the parameters of
	// each limit. The costs are then arguments of Join and Standby.
	Terms string
}

// A List has the waiting callers of a process. The zero value is empty. It is safe for concurrent use.
type List struct {
	// NotBefore, if not nil, returns the time before which a queue's abandoned reservations must not be reused, as while
	// its key is paused. It is called with the list's lock held.
	NotBefore func(Line) time.Time

	mu        sync.Mutex      // guards what follows, and all queues and tickets
	queues    map[Line]*queue // a queue is deleted when it becomes empty
	vacancies int
}

type queue struct {
	line    Line
	tickets list.List     // of *Ticket, in the order of their arrival
	vacant  []reservation // abandoned reservations, by start time
	timer   *time.Timer   // fires at the start time of vacant[0]; nil until a reservation is abandoned
}

type reservation struct {
	start time.Time
	costs []int64
}

func (r reservation) compare(t time.Time) int { return r.start.Compare(t) }

func (r reservation) covers(costs []int64) bool {
	return slices.EqualFunc(r.costs, costs, func(reserved, needed int64) bool { return reserved >= needed })
}

// A Ticket is one waiting caller, which has to call either Use or Abandon.
type Ticket struct {
	list  *List
	queue *queue
	place *list.Element
	needs []int64
	reservation
	timer *time.Timer // fires at start
}

// Join returns a ticket for a reservation that starts after wait. The tickets of a line may have different costs. A
// ticket takes over an abandoned reservation only if that has reserved at least as much.
func (l *List) Join(line Line, wait time.Duration, costs ...int64) *Ticket {
	l.mu.Lock()
	defer l.mu.Unlock()
	q := l.queues[line]
	if q == nil {
		if l.queues == nil {
			l.queues = map[Line]*queue{}
		}
		q = &queue{line: line}
		l.queues[line] = q
	}
	return l.issue(q, reservation{time.Now().Add(wait), costs}, costs)
}

// Standby gives an abandoned reservation to a caller that got none, or returns nil if none starts within maxWait. It
// picks the latest such reservation, since the earlier ones go to the newest tickets anyway.
func (l *List) Standby(line Line, maxWait time.Duration, costs ...int64) *Ticket {
	l.mu.Lock()
	defer l.mu.Unlock()
	q := l.queues[line]
	if q == nil {
		return nil
	}
	within, _ := slices.BinarySearchFunc(q.vacant, time.Now().Add(maxWait+1), reservation.compare)
	for within > 0 && !q.vacant[within-1].covers(costs) {
		within--
	}
	if within == 0 || !l.isUsable(q, q.vacant[within-1].start) {
		return nil
	}
	defer l.update(q)
	return l.issue(q, l.occupy(q, within-1), costs)
}

// Due returns a channel that receives a value when the caller may start.
func (t *Ticket) Due() <-chan time.Time { return t.timer.C }

// Start returns when the caller may proceed. The time moves earlier if the ticket takes over an abandoned reservation.
func (t *Ticket) Start() time.Time {
	t.list.mu.Lock()
	defer t.list.mu.Unlock()
	return t.start
}

// Use removes the ticket from its queue when the caller proceeds with its request.
func (t *Ticket) Use() { t.end(false) }

// Abandon removes the ticket of a caller that gives up, and offers its reservation to other callers.
func (t *Ticket) Abandon() { t.end(true) }

func (t *Ticket) end(unused bool) {
	l := t.list
	l.mu.Lock()
	defer l.mu.Unlock()
	t.timer.Stop()
	t.queue.tickets.Remove(t.place)
	if unused && !t.start.Before(time.Now()) {
		l.vacate(t.queue, t.reservation)
	}
	l.update(t.queue)
}

// promote gives each abandoned reservation whose start time has come to a waiting caller that needs no more tokens than
// it holds. It chooses the newest caller, whose own reservation is furthest away and so most likely to be reused.
func (l *List) promote(q *queue) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(q.vacant) == 0 { // a stale timer has fired; l.update(q) could delete a newer queue for the same key
		return
	}
	for now := time.Now(); len(q.vacant) > 0 && !q.vacant[0].start.After(now); {
		vacancy := l.occupy(q, 0)
		if !l.isUsable(q, vacancy.start) {
			continue
		}
		for next := q.tickets.Back(); next != nil; next = next.Prev() {
			// Skip a ticket whose timer cannot be stopped: its caller has already been woken for its own reservation.
			if t := next.Value.(*Ticket); t.start.After(now) && vacancy.covers(t.needs) && t.timer.Stop() {
				l.vacate(q, t.reservation)
				t.reservation = vacancy
				t.timer.Reset(0)
				break
			}
		}
	}
	l.update(q)
}

// The following methods need l.mu.

func (l *List) isUsable(q *queue, start time.Time) bool {
	return l.NotBefore == nil || !start.Before(l.NotBefore(q.line))
}

func (l *List) issue(q *queue, r reservation, needs []int64) *Ticket {
	t := &Ticket{list: l, queue: q, needs: needs, reservation: r, timer: time.NewTimer(time.Until(r.start))}
	t.place = q.tickets.PushBack(t)
	return t
}

func (l *List) vacate(q *queue, r reservation) {
	if l.vacancies < mostVacancies && len(q.vacant) < mostVacanciesOfLine {
		at, _ := slices.BinarySearchFunc(q.vacant, r.start, reservation.compare)
		q.vacant = slices.Insert(q.vacant, at, r)
		l.vacancies++
	}
}

func (l *List) occupy(q *queue, at int) reservation {
	r := q.vacant[at]
	q.vacant = slices.Delete(q.vacant, at, at+1)
	l.vacancies--
	return r
}

// update sets the timer of a queue that has changed, and drops an empty queue.
func (l *List) update(q *queue) {
	if q.timer != nil {
		q.timer.Stop()
	}
	if len(q.vacant) > 0 {
		q.timer = time.AfterFunc(time.Until(q.vacant[0].start), func() { l.promote(q) })
	} else if q.tickets.Len() == 0 {
		delete(l.queues, q.line)
	}
}
