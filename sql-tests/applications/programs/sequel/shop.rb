require 'sequel'

DB = Sequel.connect(ENV.fetch('DATABASE_URL'), max_connections: 6)
DB.extension :pg_array, :pg_json, :pg_range, :pg_enum, :pg_row
Sequel.extension :pg_array_ops, :pg_json_ops

def expect(wanted, actual)
  raise "wanted #{wanted.inspect}, got #{actual.inspect}" unless wanted == actual
end

class Product < Sequel::Model
  plugin :rcte_tree
  plugin :pg_auto_constraint_validations
  one_to_many :orders
  one_to_many :last_orders, class: :Order, order: Sequel.desc(:id), limit: 2, eager_limit_strategy: :window_function
end

class Order < Sequel::Model; end

tea = Product.create(name: 'black tea', tags: %w[hot leaf], details: { 'origin' => 'Assam' })
tea.add_child(name: 'tea bags').add_child(name: 'sample')

Array.new(4) do |buyer|
  Thread.new do
    15.times do
      DB.transaction(retry_on: Sequel::SerializationFailure, num_retries: 50) do
        product = Product.for_update.with_pk(tea.id)
        product.update(stock: product.stock - 1)
        product.add_order(buyer: buyer, delivery: Date.new(2030, 1, 1)..Date.new(2030, 1, 5))
        DB.transaction(savepoint: true, rollback: :always) { product.add_order(buyer: -1) }
        DB[:totals].insert_conflict(target: :buyer, update: { bought: Sequel[:totals][:bought] + 1 }).insert(buyer, 1)
      end
    end
  end
end.each(&:join)

expect 40, tea.refresh.stock
expect [15] * 4, DB[:totals].select_map(:bought)
expect 60, Order.dataset.use_cursor(rows_per_fetch: 7).all.size
expect 60, DB.copy_table(:orders, format: :csv).lines.size
expect 2, tea.descendants.size
expect [2, 0, 0], (Product.order(:id).eager(:last_orders).all.map { |product| product.last_orders.size })
expect 2, Product.dataset.full_text_search(:name, 'tea').count
expect 'Assam', Product.where(Sequel.pg_array_op(:tags).contains(['hot'])).get(Sequel.pg_jsonb_op(:details).get_text('origin'))
DB.refresh_view(:sales, concurrently: true)
expect 60, DB[:sales].get(:count)
expect %i[orders products], (DB.foreign_key_list(:products, reverse: true).map { |key| key[:table] }.sort)
DB.reset_primary_key_sequence(:orders)
DB.register_row_type(:totals)
expect({ buyer: 0, bought: 15 }, DB[:totals].order(:buyer).get(:totals).to_h)

# The plugin finds the column through the fields of the server's error.
begin
  tea.update(stock: -1)
  raise 'a negative stock was stored'
rescue Sequel::ValidationFailed => e
  expect [:stock], e.errors.keys
end
