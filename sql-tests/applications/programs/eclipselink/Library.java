import java.sql.*;
import java.util.*;
import java.util.concurrent.*;
import javax.persistence.*;

public class Library {
    @Entity(name = "Book")
    public static class Book {
        @Id @GeneratedValue(strategy = GenerationType.IDENTITY) long id;
        @Version int version;
        String title = "Emma";
        int copies = 100;
        @Lob byte[] cover = new byte[50_000];
        @ElementCollection List<String> subjects = new ArrayList<>(List.of("novel", "manners"));
    }

    @Entity(name = "Loan")
    public static class Loan {
        @Id @GeneratedValue(strategy = GenerationType.TABLE) long id;
        @ManyToOne Book book;
        @Temporal(TemporalType.TIMESTAMP) Calendar since = Calendar.getInstance();
    }

    static EntityManagerFactory factory;

    interface Work {
        void run(EntityManager manager) throws Exception;
    }

    static Void transaction(Work work) throws Exception {
        var manager = factory.createEntityManager();
        manager.getTransaction().begin();
        work.run(manager);
        manager.getTransaction().commit();
        manager.close();
        return null;
    }

    static void expect(Object wanted, Object actual) {
        if (!wanted.equals(actual)) throw new AssertionError("wanted " + wanted + ", got " + actual);
    }

    static void borrow(EntityManager manager) {
        var loan = new Loan();
        loan.book = manager.createQuery("SELECT b FROM Book b", Book.class).setLockMode(LockModeType.PESSIMISTIC_WRITE).getSingleResult();
        loan.book.copies--;
        manager.persist(loan);
    }

    static void report(EntityManager manager) throws SQLException {
        expect(60, manager.createQuery("SELECT b.copies FROM Book b WHERE 'novel' MEMBER OF b.subjects").getSingleResult());
        expect(5, manager.createQuery("SELECT l FROM Loan l JOIN FETCH l.book ORDER BY l.since").setFirstResult(35).setMaxResults(9)
            .getResultList().size());

        var connection = manager.unwrap(Connection.class);
        var fee = connection.prepareCall("{call fee(?, ?, ?)}");
        fee.setInt(1, 3);
        fee.registerOutParameter(2, Types.INTEGER);
        fee.registerOutParameter(3, Types.VARCHAR);
        fee.execute();
        expect("60 EUR", fee.getInt(2) + " " + fee.getString(3));

        var titles = connection.prepareCall("{? = call titles()}");
        titles.registerOutParameter(1, Types.REF_CURSOR);
        titles.execute();
        var rows = (ResultSet) titles.getObject(1);
        rows.next();
        expect("Emma", rows.getString(1));

        var loans = connection.prepareCall("CALL count_loans(?)");
        loans.registerOutParameter(1, Types.INTEGER);
        loans.execute();
        expect(40, loans.getInt(1));
        expect(40, manager.createQuery("DELETE FROM Loan l WHERE l.book.title = 'Emma'").executeUpdate());
    }

    public static void main(String[] arguments) throws Exception {
        factory = Persistence.createEntityManagerFactory("library", Map.of("javax.persistence.jdbc.url", System.getenv("JDBC_URL")));
        transaction(manager -> manager.persist(new Book()));
        Callable<Void> visit = () -> transaction(Library::borrow);
        for (var done : new ForkJoinPool(4).invokeAll(Collections.nCopies(40, visit))) done.get();
        transaction(Library::report);
        factory.close();
    }
}
