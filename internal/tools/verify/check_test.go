package verify

import (
	"slices"
	"testing"
)

// TestEachFaultIsFound breaks one thing at a time. It also checks that nothing
// is found if everything is right.
func TestEachFaultIsFound(t *testing.T) {
	countsOf := func(classes ...string) map[string]uint64 {
		m := make(map[string]uint64)
		for _, class := range classes {
			m[class]++
		}
		return m
	}

	for name, tc := range map[string]struct {
		change func(*header)
		story  func(*scene)
		want   map[string]uint64
	}{
		"all is right": {story: func(s *scene) { s.answer(victim, s.committed(victim)) }},

		// Committed transactions and visible messages.
		"lost": {story: func(s *scene) {
			a := s.committed(victim)
			a.Delivered = false
			s.answer(victim, a)
			s.drop(victim, false, true)
		}, want: countsOf(Lost)},
		"lost although said to be delivered": {story: func(s *scene) {
			s.answer(victim, s.committed(victim))
			s.drop(victim, false, true)
		}, want: countsOf(Lost, FalseDelivered)},
		"lost, nobody was told anything": {story: func(s *scene) {
			s.answer(victim, Answer{Class: TimedOut})
			s.drop(victim, false, true)
		}, want: countsOf(Lost)},
		"doubled": {story: func(s *scene) {
			s.answer(victim, s.committed(victim))
			for offset := range int64(2) {
				s.messages = append(s.messages, s.messageOf(s.rows[victim], 100+offset))
			}
		}, want: map[string]uint64{Doubled: 2}},
		"moved from a broker that is gone, which had shown it": {story: func(s *scene) {
			s.moveAway("broker broker-a was declared gone for good; it may have made the message visible before")
		}},
		"moved, and shown there although that was ruled out": {
			story: func(s *scene) { s.moveAway("broker broker-a was declared gone for good") },
			want:  countsOf(Doubled, WrongQueue),
		},
		"ghost": {story: func(s *scene) {
			s.answer(victim, Answer{Class: TimedOut})
			s.drop(victim, true, false)
		}, want: countsOf(Ghost)},
		"ghost of a rejected transaction": {story: func(s *scene) {
			s.answer(victim, rejected())
			m := s.messages[victim]
			s.reject(victim)
			s.messages[victim] = m
		}, want: countsOf(Ghost)},
		"ghost of an abandoned one": {story: func(s *scene) {
			s.answer(victim, Answer{Class: HungUp})
			s.rows[victim].State = "rolled_back"
			s.rows[victim].Abandoned = true
		}, want: countsOf(Ghost)},
		"neither row nor message": {story: func(s *scene) {
			s.answer(victim, Answer{Class: HungUp})
			s.drop(victim, true, true)
		}},

		// The business change.
		"all changes are there": {story: func(s *scene) {
			s.allChanged()
			s.answer(victim, s.committed(victim))
		}},
		"committed without its change": {story: func(s *scene) {
			s.allChanged()
			s.answer(victim, s.committed(victim))
			s.changes = slices.DeleteFunc(s.changes, func(id string) bool { return id == s.plan.id(victim) })
		}, want: countsOf(HalfDone)},
		"change without a row": {story: func(s *scene) {
			s.allChanged()
			s.answer(victim, Answer{Class: HungUp})
			s.drop(victim, true, true)
		}, want: countsOf(HalfDone)},
		"change of a rejected one": {story: func(s *scene) {
			s.allChanged()
			s.answer(victim, rejected())
			s.reject(victim)
		}, want: countsOf(HalfDone)},
		"change that was never sent": {story: func(s *scene) {
			s.allChanged()
			s.answer(victim, s.committed(victim))
			s.changes = append(s.changes, s.plan.id(sceneSize+5))
		}, want: countsOf(HalfDone, Unsent)},

		// The queue, and the content.
		"another queue": {story: func(s *scene) {
			s.answer(victim, s.committed(victim))
			s.messages[victim].Queue = "broker-a:99"
		}, want: countsOf(WrongQueue)},
		"another broker": {story: func(s *scene) {
			s.answer(victim, s.committed(victim))
			s.messages[victim].Queue = "broker-b:" + s.messages[victim].Queue[len("broker-a:"):]
		}, want: countsOf(WrongQueue)},
		"another topic": {
			story: alterMessage(func(m *Message) { m.Topic = "elsewhere" }),
			want:  countsOf(WrongQueue),
		},
		"another body": {story: alterMessage(func(m *Message) { m.Body[5]++ }), want: countsOf(WrongContent)},
		"a shorter body": {
			story: alterMessage(func(m *Message) { m.Body = m.Body[1:] }),
			want:  countsOf(WrongContent),
		},
		"another tag": {story: alterMessage(func(m *Message) { m.Tag += "x" }), want: countsOf(WrongContent)},
		"other keys":  {story: alterMessage(func(m *Message) { m.Keys += " x" }), want: countsOf(WrongContent)},
		"another shard key": {
			story: alterMessage(func(m *Message) { m.ShardKey += "x" }),
			want:  countsOf(WrongContent),
		},
		"another kind": {story: alterMessage(func(m *Message) { m.Kind = "k.two" }), want: countsOf(WrongContent)},
		"no TX_ID":     {story: alterMessage(func(m *Message) { m.ID = "" }), want: countsOf(WrongContent)},
		"another property": {
			story: alterMessage(func(m *Message) { m.Property += "x" }),
			want:  countsOf(WrongContent),
		},
		"another message id": {
			story: alterMessage(func(m *Message) { m.MessageID = "FF" + m.MessageID[2:] }),
			want:  countsOf(WrongContent),
		},
		"row of another kind": {story: func(s *scene) {
			s.rows[victim].Kind = "k.two"
			s.answer(victim, s.committed(victim))
		}, want: countsOf(WrongContent)},
		"row of another tag": {story: func(s *scene) {
			s.rows[victim].Tag = "x"
			s.answer(victim, s.committed(victim))
		}, want: countsOf(WrongContent)},
		"row with another key": {story: func(s *scene) {
			s.rows[victim].ShardKey = "x"
			s.answer(victim, s.committed(victim))
		}, want: countsOf(WrongContent)},

		// Answers.
		"said committed, no row": {story: func(s *scene) {
			s.answer(victim, s.committed(victim))
			s.drop(victim, true, true)
		}, want: countsOf(FalseCommitted, FalseDelivered)},
		"said committed, is rejected": {story: func(s *scene) {
			a := s.committed(victim)
			a.Delivered = false
			s.answer(victim, a)
			s.reject(victim)
		}, want: countsOf(FalseCommitted)},
		"answer names another queue": {story: func(s *scene) {
			a := s.committed(victim)
			a.Queue = "broker-b:0"
			s.answer(victim, a)
		}, want: countsOf(FalseDiffers)},
		"answer names another message": {story: func(s *scene) {
			a := s.committed(victim)
			a.MessageID[3]++
			s.answer(victim, a)
		}, want: countsOf(FalseDiffers)},
		"answer has another result": {story: func(s *scene) {
			a := s.committed(victim)
			a.ContentHash++
			s.answer(victim, a)
		}, want: countsOf(FalseDiffers)},
		"two answers with different queues": {story: func(s *scene) {
			s.answer(victim, s.committed(victim))
			a := s.replayed(victim)
			a.Queue = "broker-b:0"
			s.answer(victim, a)
		}, want: countsOf(FalseContradiction)},
		"two answers with different messages": {story: func(s *scene) {
			s.answer(victim, s.committed(victim))
			a := s.replayed(victim)
			a.MessageID[0]++
			s.answer(victim, a)
		}, want: countsOf(FalseContradiction)},
		"two answers with different results": {story: func(s *scene) {
			s.answer(victim, s.committed(victim))
			a := s.replayed(victim)
			a.ContentHash++
			s.answer(victim, a)
		}, want: countsOf(FalseContradiction)},
		"committed, then rejected": {story: func(s *scene) {
			s.answer(victim, s.committed(victim))
			s.answer(victim, rejected())
		}, want: countsOf(FalseContradiction, FalseRejected)},
		"rejected for two reasons": {story: func(s *scene) {
			s.reject(victim)
			s.answer(victim, rejected())
			s.answer(victim, Answer{Class: Rejected, Status: 422, ContentHash: 78})
		}, want: countsOf(FalseContradiction)},
		"rejected, for another reason in the row": {story: func(s *scene) {
			s.reject(victim)
			s.rows[victim].RejectHash = 78
			s.answer(victim, rejected())
		}, want: countsOf(FalseDiffers)},
		"said rejected, is committed": {story: func(s *scene) {
			s.answer(victim, rejected())
			s.answer(victim, Answer{Class: Broken})
		}, want: countsOf(FalseRejected)},
		"said rejected, not kept": {story: func(s *scene) {
			s.answer(victim, rejected())
			s.drop(victim, true, true)
		}, want: countsOf(FalseNotKept)},
		"truly rejected, twice": {story: func(s *scene) {
			s.reject(victim)
			s.answer(victim, rejected())
			s.answer(victim, rejected())
		}},
		"503, and committed by it": {story: func(s *scene) {
			s.answer(victim, Answer{Class: BrokerUnavailable, Status: 503})
		}, want: countsOf(FalseNothing)},
		"503, then replayed": {story: func(s *scene) {
			s.answer(victim, Answer{Class: DatabaseUnavailable, Status: 503})
			s.answer(victim, s.replayed(victim))
		}, want: countsOf(FalseNothing)},
		"400, and committed by it": {
			story: func(s *scene) { s.answer(victim, Answer{Class: Refused, Status: 400}) },
			want:  countsOf(FalseNothing),
		},
		"not sent, and committed": {
			story: func(s *scene) { s.answer(victim, Answer{Class: NotSent}) },
			want:  countsOf(FalseNothing),
		},
		"replayed, and nobody was first": {story: func(s *scene) {
			s.answer(victim, s.replayed(victim))
		}, want: countsOf(FalseNothing)},
		"503, then committed": {story: func(s *scene) {
			s.answer(victim, Answer{Class: BrokerUnavailable, Status: 503})
			s.answer(victim, s.committed(victim))
		}},
		"hung up, 503, then replayed": {story: func(s *scene) {
			s.answer(victim, Answer{Class: HungUp})
			s.answer(victim, Answer{Class: Overloaded, Status: 503})
			s.answer(victim, s.replayed(victim))
		}},
		"503, and a request without an answer": {story: func(s *scene) {
			s.journal.recordRequest(victim, Post, 0)
			s.answer(victim, Answer{Class: BrokerUnavailable, Status: 503})
		}},
		"500, and committed": {story: func(s *scene) { s.answer(victim, Answer{Class: Internal, Status: 500}) }},
		"409, and committed": {story: func(s *scene) { s.answer(victim, Answer{Class: Conflict, Status: 409}) }},
		"executed twice": {story: func(s *scene) {
			s.answer(victim, s.committed(victim))
			s.answer(victim, s.committed(victim))
		}, want: countsOf(FalseTwice)},
		"unknown, then committed": {story: func(s *scene) {
			s.answer(victim, Answer{Class: Unknown, Status: 202})
			s.answer(victim, s.replayed(victim))
		}},
		"unknown, never committed": {story: func(s *scene) {
			s.answer(victim, Answer{Class: Unknown, Status: 202})
			s.answer(victim, Answer{Class: NotFound, Status: 404, Purpose: Get})
			s.drop(victim, true, true)
		}},
		"unknown for good": {story: func(s *scene) {
			s.answer(victim, Answer{Class: Unknown, Status: 202})
			s.rows[victim].State = "unknown"
			s.rows[victim].Delivery = "none"
			s.drop(victim, false, true)
		}, want: countsOf(FalseUnknown)},
		"unknown for good, says GET": {story: func(s *scene) {
			s.answer(victim, Answer{Class: Unknown, Status: 202})
			s.journal.facts.at(victim).flags |= askedUnknown
			s.drop(victim, true, true)
		}, want: countsOf(FalseUnknown)},
		"GET does not find what was committed": {story: func(s *scene) {
			s.answer(victim, s.committed(victim))
			s.answer(victim, Answer{Class: NotFound, Status: 404, Purpose: Get})
		}, want: countsOf(FalseGone)},
		"GET was sent before the answer came": {story: func(s *scene) {
			asked := s.journal.recordRequest(victim, Get, 0)
			s.answer(victim, s.committed(victim))
			s.journal.recordAnswer(victim, &Answer{Class: NotFound, Status: 404, Purpose: Get}, asked)
		}},
		"another request accepted": {story: func(s *scene) {
			s.answer(victim, s.committed(victim))
			a := s.committed(victim)
			a.Purpose = Other
			s.answer(victim, a)
		}, want: countsOf(FalseOther)},
		"another request refused": {story: func(s *scene) {
			s.answer(victim, s.committed(victim))
			s.answer(victim, Answer{Class: Mismatch, Status: 422, Purpose: Other})
		}},
		"another request with an unknown outcome": {story: func(s *scene) {
			s.answer(victim, s.committed(victim))
			s.answer(victim, Answer{Class: Unknown, Status: 202, Purpose: Other})
		}},
		"another request with an unknown outcome changed the message": {story: func(s *scene) {
			alterMessage(func(m *Message) { m.Body[5]++ })(s)
			s.answer(victim, Answer{Class: Unknown, Status: 202, Purpose: Other})
		}, want: countsOf(WrongContent)},
		"mismatch without another": {story: func(s *scene) {
			s.answer(victim, s.committed(victim))
			s.answer(victim, Answer{Class: Mismatch, Status: 422})
		}, want: countsOf(FalseMismatch)},
		"malformed": {story: func(s *scene) {
			s.answer(victim, Answer{Class: Malformed, Status: 201})
		}, want: countsOf(FalseMalformed)},
		"not rejected": {
			change: func(h *header) {
				h.Shares.Rejected = 1
				h.Kinds[0].Rejected = h.Kinds[0].Payload
			},
			story: func(s *scene) {
				s.answer(victim, s.committed(victim))
				for n := range uint32(sceneSize) {
					if n != victim {
						s.drop(n, true, true)
						*s.journal.facts.at(n) = fact{}
					}
				}
			},
			want: countsOf(FalseNotRejected),
		},

		// Transactions that were never sent.
		"unsent and lost": {story: func(s *scene) { s.drop(victim, false, true) }, want: countsOf(Lost, Unsent)},
		"unsent, beyond the last": {story: func(s *scene) {
			s.answer(victim, s.committed(victim))
			s.rows = append(s.rows, s.rowOf(5_000_000))
		}, want: countsOf(Lost, Unsent)},
		"unsent, no number": {story: func(s *scene) {
			s.answer(victim, s.committed(victim))
			strange := *s.rows[bystander]
			strange.ID = "v-test-strange"
			s.rows = append(s.rows, &strange)
		}, want: countsOf(Unsent)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := newScene(t, tc.change)
			tc.story(s)
			s.want(tc.want)
		})
	}
}

// alterMessage returns a test case in which the transaction numbered victim gets a
// correct answer, but its message is changed.
func alterMessage(change func(*Message)) func(*scene) {
	return func(s *scene) {
		s.answer(victim, s.committed(victim))
		change(s.messages[victim])
	}
}

// TestRowsThatComeAgain: if a row is read twice, the second reading counts.
func TestRowsThatComeAgain(t *testing.T) {
	s := newScene(t, nil)
	s.answer(victim, s.committed(victim))
	c := newChecker(s.plan, s.journal)

	late := *s.rows[victim]
	s.rows[victim].State = "rolled_back"
	s.rows[victim].Abandoned = true
	s.rows[bystander].Delivery = "pending"

	for _, r := range s.rows {
		c.addRow(r)
	}
	for _, m := range s.messages {
		c.addMessage(m)
	}
	if got := c.suspects(); !slices.Equal(got, []uint32{bystander, victim}) {
		t.Fatalf("got suspects %v, want the one whose row is pending and the one whose row is abandoned", got)
	}

	s.rows[bystander].Delivery = "delivered"
	for range 2 {
		c.addRow(&late)
		c.addRow(s.rows[bystander])
	}
	if got := c.suspects(); len(got) != 0 {
		t.Fatalf("got suspects %v, want none", got)
	}

	c.judge()
	if c.found.total() != 0 {
		t.Errorf("got %v, want nothing", c.found.list())
	}
}

// A kind can derive the id of a further message from the id of its request.
func TestFurtherMessageWithTheRunsPrefix(t *testing.T) {
	s := newScene(t, nil)
	id := s.rows[bystander].ID + "-due"

	for kind, want := range map[string]uint64{Published: 0, "order.create": 2} {
		c := newChecker(s.plan, s.journal)
		c.addRow(&Row{ID: id, Kind: kind, State: "committed"})
		c.addMessage(&Message{ID: id, Kind: kind})

		if got := c.found.total(); got != want {
			t.Errorf("%s: got %d findings, want %d", kind, got, want)
		}
	}
}

// TestWhatWasNotReadIsNoViolation: if some rows or queues could not be read,
// missing ones are no violation.
func TestWhatWasNotReadIsNoViolation(t *testing.T) {
	s := newScene(t, nil)
	s.answer(victim, s.committed(victim))

	c := newChecker(s.plan, s.journal)
	c.queuesUnread = true
	c.rowsUnread = true

	for n, r := range s.rows {
		if n != victim {
			c.addRow(r)
		}
		if n != bystander {
			c.addMessage(s.messages[n])
		}
	}

	c.judge()
	if c.found.total() != 0 {
		t.Errorf("got %v, want nothing", c.found.list())
	}
	if u := c.unproved; u.lost != 1 || u.ghosts != 1 || u.answers != 2 {
		t.Errorf("got %+v unproved, want 1 lost, 1 ghost, 2 answers", u)
	}
}

func TestBodyOfResult(t *testing.T) {
	for name, tc := range map[string]struct {
		body string
		want uint64
	}{
		"the result":       {`{"b":[2],"a":1}`, 0},
		"another result":   {`{"b":[3],"a":1}`, 1},
		"not even a value": {`{"b":`, 1},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t, func(h *header) { h.Kinds[0].BodyResult = true })
			s.answer(victim, s.committed(victim))

			for _, m := range s.messages {
				m.Body = []byte(`{"a": 1, "b": [2]}`)
			}
			s.messages[victim].Body = []byte(tc.body)

			if got, _ := s.judge(); got[WrongContent] != tc.want {
				t.Errorf("got %v, want %d wrong contents", got, tc.want)
			}
		})
	}
}
