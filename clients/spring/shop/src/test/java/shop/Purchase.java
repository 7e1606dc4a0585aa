package shop;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.PostPersist;
import jakarta.persistence.Transient;

@Entity
class Purchase {
  @Id String id;

  /** Runs when JPA has flushed the insert. */
  @Transient Runnable afterInsert = () -> {};

  @PostPersist
  void inserted() {
    afterInsert.run();
  }
}
